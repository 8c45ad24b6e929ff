//! The name of another store that a run has measured.

use crate::files::summary::Summary;

/// The name in its description or else its URL, with the version that it tells. `None` for batchkv's own protocol.
pub(super) fn of(summary: &Summary) -> Option<String> {
    let urls = summary
        .flags
        .get("hosts")
        .filter(|hosts| hosts.contains("://"))?;
    let name = summary.flags.get("store").unwrap_or(urls);
    let version = summary
        .per_server
        .iter()
        .find_map(|it| it.settings.get("store"));
    Some(version.map_or(name.clone(), |version| format!("{name} ({version})")))
}
