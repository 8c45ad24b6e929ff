//! The state of a server's store, for operators. It travels as a setting of a [`DetailedStatus`], which cannot get more fields.
//!
//! ```text
//! store_state := records=N memory_bytes=N disk_full=0|1 [ bytes_until_eviction=N ] { full_disk=SERVER }
//!                { " \nfull " TEXT | " \nwaiting " TEXT }
//! ```
//!
//! A reader skips unknown words and lines.

use crate::control::DetailedStatus;

/// The name of the setting.
pub const STORE_STATE_SETTING: &str = "store_state";

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoreState {
    /// The server's records.
    pub records: u64,
    /// Their memory.
    pub memory_bytes: u64,
    /// Present if the server evicts records: the memory that it can fill before that.
    pub bytes_until_eviction: Option<u64>,
    /// Whether its disk has no space for more records.
    pub is_disk_full: bool,
    /// The ids of all such servers in its cluster.
    pub full_disks: Vec<u64>,
    /// For each full memory or disk that the server knows of, a sentence: what is free, what is needed, and the cure.
    pub shortages: Vec<String>,
    /// For each member whose snapshot does not fit, a sentence: what is free, what is needed, and the cure.
    pub waiting_snapshots: Vec<String>,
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
        text.extend(
            self.bytes_until_eviction
                .map(|bytes| format!(" bytes_until_eviction={bytes}")),
        );
        text.extend(self.full_disks.iter().map(|id| format!(" full_disk={id}")));
        text.extend(self.shortages.iter().map(|it| format!(" \nfull {it}")));
        let waiting = self.waiting_snapshots.iter();
        text.extend(waiting.map(|it| format!(" \nwaiting {it}")));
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
        let mut lines = text.split(" \n");
        let words = lines.next()?;
        for line in lines {
            match line.split_once(' ') {
                Some(("full", text)) => state.shortages.push(text.to_owned()),
                Some(("waiting", text)) => state.waiting_snapshots.push(text.to_owned()),
                _ => {}
            }
        }
        for (name, number) in words.split(' ').filter_map(|word| word.split_once('=')) {
            match (name, number.parse()) {
                ("records", Ok(records)) => state.records = records,
                ("memory_bytes", Ok(bytes)) => state.memory_bytes = bytes,
                ("bytes_until_eviction", Ok(bytes)) => state.bytes_until_eviction = Some(bytes),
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
            bytes_until_eviction: Some(5),
            is_disk_full: true,
            full_disks: vec![1, 3],
            shortages: vec!["one shortage".into(), "another one".into()],
            waiting_snapshots: vec!["a snapshot".into()],
        };
        let mut status = DetailedStatus::default();
        assert_eq!(StoreState::of(&status), None);
        let (name, text) = state.to_setting();
        status
            .settings
            .push((name, format!("later=word {text} \nlater line")));
        assert_eq!(StoreState::of(&status), Some(state));
    }
}
