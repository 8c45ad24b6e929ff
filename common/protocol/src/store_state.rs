//! The state of a server's store, for operators. It travels as a setting of a [`DetailedStatus`], which cannot get more fields.
//!
//! ```text
//! store_state := records=N memory_bytes=N disk_full=0|1 { full_disk=SERVER }        a reader skips unknown words
//! ```

use crate::control::DetailedStatus;

/// The name of the setting.
pub const STORE_STATE_SETTING: &str = "store_state";

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreState {
    /// The server's records.
    pub records: u64,
    /// Their memory.
    pub memory_bytes: u64,
    /// Whether its disk has no room for more records.
    pub is_disk_full: bool,
    /// The ids of all such servers in its cluster.
    pub full_disks: Vec<u64>,
}

impl StoreState {
    /// The setting, with its name.
    #[must_use]
    pub fn to_setting(&self) -> (String, String) {
        let mut text = format!(
            "records={} memory_bytes={} disk_full={}",
            self.records,
            self.memory_bytes,
            u8::from(self.is_disk_full)
        );
        text.extend(self.full_disks.iter().map(|id| format!(" full_disk={id}")));
        (STORE_STATE_SETTING.to_owned(), text)
    }

    /// `None` if the server has not sent it.
    #[must_use]
    pub fn of(status: &DetailedStatus) -> Option<Self> {
        let (_, text) = status
            .settings
            .iter()
            .find(|(name, _)| name == STORE_STATE_SETTING)?;
        let mut state = Self::default();
        for (name, number) in text.split(' ').filter_map(|word| word.split_once('=')) {
            match (name, number.parse()) {
                ("records", Ok(records)) => state.records = records,
                ("memory_bytes", Ok(bytes)) => state.memory_bytes = bytes,
                ("disk_full", Ok(flag)) => state.is_disk_full = flag != 0,
                ("full_disk", Ok(id)) => state.full_disks.push(id),
                _ => {}
            }
        }
        Some(state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_read_beside_the_words_of_later_versions() {
        let state = StoreState {
            records: 7,
            memory_bytes: 9,
            is_disk_full: true,
            full_disks: vec![1, 3],
        };
        let mut status = DetailedStatus::default();
        assert_eq!(StoreState::of(&status), None);
        let (name, text) = state.to_setting();
        status.settings.push((name, text + " later=word"));
        assert_eq!(StoreState::of(&status), Some(state));
    }
}
