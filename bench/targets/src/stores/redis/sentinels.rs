//! Sentinels, which watch primaries and name them: <https://redis.io/docs/latest/develop/reference/sentinel-clients/>.

use super::optional::{INFO_SENTINEL, ask_optional};
use super::value::{Value, ask};
use crate::store::{Fault, StoreStream};

/// The primary that a sentinel knows.
pub(super) struct SentinelView {
    /// `host:port`.
    pub(super) primary: String,
    /// Each failover raises it.
    pub(super) epoch: u64,
}

/// The primary that this server watches under a name; `None` if it is no sentinel. The name may be left out if the sentinel
/// watches one primary.
pub(super) async fn view(
    store: &mut StoreStream,
    name: Option<&str>,
) -> Result<Option<SentinelView>, Fault> {
    let info = ask_optional(store, INFO_SENTINEL, &[]).await?;
    let watched = watched(info.text());
    let name = match (name, &watched[..]) {
        // The Redis port of batchkv answers as a sentinel, but `INFO` does not say so. A database would have a number.
        (Some(name), []) if name.parse::<i64>().is_err() => name,
        (_, []) => return Ok(None),
        (Some(name), names) if names.contains(&name) => name,
        (None, [only]) => only,
        _ => {
            let names = watched.join(", ");
            return Err(Fault::new(format!(
                "its sentinels watch {names}: name one of them, as in redis://HOST:PORT/{}",
                watched[0]
            )));
        }
    };
    let no_primary = || Fault::new(format!("its sentinels know no primary of {name}"));
    let is_down = info.text().contains(&format!("name={name},status=sdown"));
    // The epoch comes first, so that the address is at least as new.
    let epoch = if watched.is_empty() {
        0
    } else {
        epoch(&ask(store, &["SENTINEL", "MASTER", name]).await?)
    };
    let told = match ask(store, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name]).await {
        // A sentinel of batchkv closes the connection if it knows no primary.
        Err(fault) if fault.is_loss && is_down => return Err(no_primary()),
        told => told?,
    };
    match told.items() {
        [host, port] => {
            let primary = format!("{}:{}", host.text(), port.text());
            Ok(Some(SentinelView { primary, epoch }))
        }
        _ if watched.is_empty() && matches!(told, Value::Error(_)) => Ok(None),
        _ => Err(no_primary()),
    }
}

/// The epoch in the names and values of a reply to `SENTINEL MASTER`; 0 if it has none.
fn epoch(fields: &Value) -> u64 {
    let (pairs, _) = fields.items().as_chunks();
    let pair = pairs.iter().find(|[name, _]| name.text() == "config-epoch");
    pair.map_or(0, |[_, value]| value.number())
}

/// The names in lines like `master0:name=orders,status=ok`.
fn watched(info: &str) -> Vec<&str> {
    let names = info.lines().filter_map(|line| {
        let (_, rest) = line.strip_prefix("master")?.split_once(":name=")?;
        rest.split(',').next()
    });
    names.collect()
}

#[cfg(test)]
mod tests {
    use super::watched;

    #[test]
    fn only_sentinels_watch_primaries() {
        let info = "# Sentinel\r\nsentinel_masters:2\r\nmaster0:name=a,status=ok\r\nmaster1:name=b,status=sdown\r\n";
        assert_eq!(watched(info), ["a", "b"]);
        assert!(watched("# Replication\r\nmaster_replid:1f\r\nmaster_host:kv1\r\n").is_empty());
    }
}
