//! The settings that results of a benchmark name, as text.

use batchkv_server::config::EngineKind;
use batchkv_server::executor::durable::SyncPolicy;
use batchkv_telemetry::file_system;

use crate::data_settings::DataSettings;

/// Each setting with its name. The last two are there if the server has a data directory.
pub(crate) fn settings_list(
    engine: EngineKind,
    data: Option<&DataSettings>,
) -> Vec<(String, String)> {
    let engine = match engine {
        EngineKind::Partitioned => "partitioned",
        EngineKind::Dashmap => "dashmap",
        #[cfg(feature = "lsm")]
        EngineKind::Lsm(_) => "lsm",
    };
    let mut list = vec![
        ("engine", engine.to_owned()),
        ("version", batchkv_version::VERSION.to_owned()),
        ("commit", batchkv_version::COMMIT.to_owned()),
    ];
    if let Some(data) = data {
        let sync = match data.sync {
            SyncPolicy::Always => "always".to_owned(),
            SyncPolicy::Interval(time) => format!("interval:{time:?}"),
            SyncPolicy::None => "none".to_owned(),
        };
        let kind = file_system(&data.directory);
        list.push(("sync", sync));
        list.push(("file_system", kind.unwrap_or_else(|| "unknown".to_owned())));
    }
    let owned = |(name, value): (&str, String)| (name.to_owned(), value);
    list.into_iter().map(owned).collect()
}
