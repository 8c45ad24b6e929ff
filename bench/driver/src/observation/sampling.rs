//! Samples the resources of this client and its machine once a second.

use std::net::IpAddr;
use std::time::Duration;

use batchkv_telemetry::{ProgramUse, Sampler, Series};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

const PERIOD: Duration = Duration::from_secs(1);

/// Takes a sample each second until [`finish`](Self::finish).
#[derive(Debug)]
pub(crate) struct ResourceSampling {
    stop: oneshot::Sender<()>,
    rows: JoinHandle<Option<Series>>,
}

impl ResourceSampling {
    /// `hosts` are the servers' addresses, or the URL of another store.
    pub(crate) fn start(hosts: &[String]) -> Self {
        let (stop, stopped) = oneshot::channel();
        let rows = tokio::spawn(sample_until(sampler_for(hosts), stopped));
        Self { stop, rows }
    }

    /// Returns the samples and takes a last one; `None` if the kernel does not count resources.
    pub(crate) async fn finish(self) -> Option<Series> {
        drop(self.stop);
        self.rows.await.ok().flatten()
    }
}

/// A sampler of the links that lead to these addresses or URLs.
pub(crate) fn sampler_for(hosts: &[String]) -> Sampler {
    let mut sampler = Sampler::with_shaped_links();
    if hosts.iter().all(|host| is_loopback(host)) {
        sampler.restrict_to_loopback();
    }
    sampler
}

async fn sample_until(mut sampler: Sampler, mut stopped: oneshot::Receiver<()>) -> Option<Series> {
    let mut series = Series::new(Sampler::columns().ok()?);
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        let last = tokio::select! {
            _ = &mut stopped => true,
            _ = ticks.tick() => false,
        };
        series.push(sampler.sample(ProgramUse::own().ok()?).ok()?);
        if last {
            return Some(series);
        }
    }
}

/// Whether an address, or each address in a URL, is one of loopback.
fn is_loopback(host: &str) -> bool {
    let addresses = host.split_once("://").map_or(host, |(_, rest)| rest);
    addresses.split(',').all(|address| {
        let name = address.rsplit_once(':').map_or(address, |(name, _)| name);
        let ip = name.trim_matches(['[', ']']).parse::<IpAddr>();
        name == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_recognised_in_addresses_and_urls() {
        for host in [
            "127.0.0.2:80",
            "[::1]:80",
            "localhost:80",
            "redis://127.0.0.1:1,localhost:2/3",
        ] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["10.10.1.1:80", "node0:80", "etcd://127.0.0.1:1,node1:2"] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
