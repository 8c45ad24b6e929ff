//! Samples the resources of this client and its machine once a second.

use std::time::Duration;

use batchkv_telemetry::{Sampler, Series};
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
    pub(crate) fn start() -> Self {
        let (stop, stopped) = oneshot::channel();
        let rows = tokio::spawn(sample_until(stopped));
        Self { stop, rows }
    }

    /// Returns the samples and takes a last one; `None` if the kernel does not count resources.
    pub(crate) async fn finish(self) -> Option<Series> {
        drop(self.stop);
        self.rows.await.ok().flatten()
    }
}

async fn sample_until(mut stopped: oneshot::Receiver<()>) -> Option<Series> {
    let mut series = Series::new(Sampler::columns().ok()?);
    let mut sampler = Sampler::with_shaped_links();
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        let last = tokio::select! {
            _ = &mut stopped => true,
            _ = ticks.tick() => false,
        };
        series.push(sampler.sample().ok()?);
        if last {
            return Some(series);
        }
    }
}
