//! Samples the delays of the client and of each server at random moments of the window, to find programs that stop again and again.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use batchkv_report::verdict::Delays;
use batchkv_workload::random::Random;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::status::StatusLine;

/// A window has about this many samples of each program. They are few, because a store's status costs more than an operation.
const SAMPLES: f64 = 60.0;
/// The bounds of the mean time between two samples.
const INTERVAL_SECS_MIN: f64 = 0.05;
const INTERVAL_SECS_MAX: f64 = 0.5;
/// The samples of a slow store take at most this part of its time, judged by the fastest one.
const BUSY_SHARE_MAX: f64 = 0.01;

/// The samples of the client, then those of each server.
#[derive(Debug, Default)]
pub(super) struct DelaySampler {
    tasks: JoinSet<()>,
    delays: Vec<(String, Arc<Mutex<Delays>>)>,
}

impl DelaySampler {
    /// Starts to sample the server at `line`, or without one the client itself, in a window of `secs`.
    pub(super) fn start(&mut self, name: &str, line: Option<Arc<StatusLine>>, secs: u64) {
        let mean_secs = (secs as f64 / SAMPLES).clamp(INTERVAL_SECS_MIN, INTERVAL_SECS_MAX);
        let random = Random::new(&[self.delays.len() as u64]);
        let delays = Arc::default();
        self.tasks
            .spawn(sample(line, mean_secs, random, Arc::clone(&delays)));
        self.delays.push((name.into(), delays));
    }

    pub(super) fn stop(&mut self) {
        self.tasks.abort_all();
    }

    pub(super) fn delays(&self) -> Vec<(String, Delays)> {
        let sampled = self.delays.iter();
        sampled
            .filter_map(|(name, delays)| Some((name.clone(), *delays.lock().ok()?)))
            .collect()
    }
}

/// The client's delay is the lateness of its timer, and a server's is the round trip of a status request.
async fn sample(
    line: Option<Arc<StatusLine>>,
    mean_secs: f64,
    mut random: Random,
    delays: Arc<Mutex<Delays>>,
) {
    let mut fastest_secs = None;
    loop {
        let mean_secs = mean_secs.max(fastest_secs.unwrap_or(0.0) / BUSY_SHARE_MAX);
        // Random intervals do not follow the period of a throttle.
        let interval = Duration::from_secs_f64(2.0 * mean_secs * random.unit());
        let mut due = Instant::now() + interval;
        sleep(interval).await;
        if let Some(line) = &line {
            due = Instant::now();
            if line.detailed_status().await.is_err() {
                return;
            }
            let secs = due.elapsed().as_secs_f64();
            fastest_secs = Some(fastest_secs.map_or(secs, |fastest: f64| fastest.min(secs)));
        }
        if let Ok(mut delays) = delays.lock() {
            delays.add(due.elapsed().as_secs_f64());
        }
    }
}
