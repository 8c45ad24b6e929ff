//! The monotonic clock of a node. It is tokio's clock, so that a test can control time.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;

/// Returns the time since an origin that is the same for all callers in a process. It never goes back.
pub(crate) fn now() -> Duration {
    /// A clock that a test controls may start slightly before the first call.
    const HEAD_START: Duration = Duration::from_secs(3600);
    static ORIGIN: OnceLock<std::time::Instant> = OnceLock::new();
    let origin = *ORIGIN.get_or_init(std::time::Instant::now);
    (Instant::now().into_std() + HEAD_START).saturating_duration_since(origin)
}
