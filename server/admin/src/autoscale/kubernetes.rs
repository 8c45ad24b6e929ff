//! Runs servers as pods of a StatefulSet, which starts the next ordinal and ends the highest.

use std::net::{IpAddr, SocketAddr};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use batchkv_protocol::ClusterStatus;

use super::{Starter, time_limit, up};

/// The time limit for kubectl. It gets no `--request-timeout`: with that flag it ignores a pod's service account.
const KUBECTL_TIME_MAX: Duration = Duration::from_secs(30);
/// What to do if the API server refuses.
const RIGHTS: &str = "give this user the role of deploy/kubernetes/autoscaler-rights.yaml";

pub(super) struct StatefulSet {
    name: String,
    /// The set's size at the time when the server to drain was chosen: only the set's highest pod is empty then.
    draining: Option<Size>,
}

/// The pods of a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Size {
    replicas: u32,
    /// The lowest ordinal.
    start: u32,
}

impl StatefulSet {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            draining: None,
        }
    }

    fn size(&self) -> anyhow::Result<Size> {
        let set = format!("statefulset/{}", self.name);
        let fields = "jsonpath={.spec.replicas} {.spec.ordinals.start}";
        let told = kubectl(&["get", &set, "-o", fields])?;
        Size::read(&told).with_context(|| format!("{set} has {told:?} replicas"))
    }

    /// Changes the set's size, unless it was changed by others meanwhile.
    fn scale(&self, from: Size, replicas: u32) -> anyhow::Result<()> {
        let set = format!("statefulset/{}", self.name);
        let (from, to) = (
            format!("--current-replicas={}", from.replicas),
            format!("--replicas={replicas}"),
        );
        kubectl(&["scale", &set, &from, &to]).map(drop)
    }
}

impl Size {
    /// Reads the number of replicas, followed by the first ordinal if the set names one.
    fn read(text: &str) -> Option<Self> {
        let mut numbers = text.split_whitespace().map(str::parse);
        Some(Self {
            replicas: numbers.next()?.ok()?,
            start: numbers.next().unwrap_or(Ok(0)).ok()?,
        })
    }
}

impl Starter for StatefulSet {
    fn start(&mut self, _: &ClusterStatus) -> anyhow::Result<String> {
        let size = self.size()?;
        self.scale(size, size.replicas + 1)?;
        Ok(format!("pod {}-{}", self.name, size.start + size.replicas))
    }

    /// Returns the server with the highest ordinal: Kubernetes can remove no other pod.
    fn leaving(&mut self, cluster: &ClusterStatus) -> anyhow::Result<u64> {
        let size = self.size()?;
        let last = size.replicas.checked_sub(1).context("it has no pod")?;
        let name = format!("{}-{}", self.name, size.start + last);
        let pod = format!("pod/{name}");
        let fields = "jsonpath={.status.podIPs[*].ip}";
        let ips = kubectl(&["get", &pod, "-o", fields])?;
        let server = up(cluster).find(|server| is_at(&server.address, &name, &ips));
        let server =
            server.with_context(|| format!("no server that is up is at {ips}, where {pod} is"))?;
        self.draining = Some(size);
        Ok(server.id)
    }

    /// Reduces the set at once: Kubernetes restarts a pod whose program has ended, as long as the set includes that pod.
    fn emptied(&mut self) -> anyhow::Result<()> {
        let size = self.draining.take().context("no pod was chosen")?;
        let scaled = self.scale(size, size.replicas.saturating_sub(1));
        scaled.context("the highest pod may not be the drained one, so no pod was removed")
    }
}

/// Whether a server's address belongs to the pod of this name with these IP addresses.
fn is_at(address: &str, pod: &str, ips: &str) -> bool {
    if let Ok(address) = address.parse::<SocketAddr>() {
        let mut ips = ips.split_whitespace().map(str::parse::<IpAddr>);
        return ips.any(|ip| ip.is_ok_and(|ip| ip.to_canonical() == address.ip().to_canonical()));
    }
    // A stable name of the headless service: kv-1.kv.default.svc.cluster.local:8080
    address.split(['.', ':']).next() == Some(pod)
}

/// Runs kubectl and returns its output.
fn kubectl(words: &[&str]) -> anyhow::Result<String> {
    let called = || format!("kubectl {}", words.join(" "));
    let output = time_limit::output(Command::new("kubectl").args(words), KUBECTL_TIME_MAX);
    let output = output.with_context(called)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let error = text(&output.stderr);
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false if error.contains("(Forbidden)") => bail!("{}: {error}; {RIGHTS}", called()),
        false => bail!("{}: {error}", called()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinals_may_begin_anywhere() {
        let size = |replicas, start| Some(Size { replicas, start });
        assert_eq!(Size::read("3 "), size(3, 0));
        assert_eq!(Size::read("3 5"), size(3, 5));
        assert_eq!(Size::read(""), None);
        assert_eq!(Size::read("3 x"), None);
    }

    #[test]
    fn a_pod_is_found_by_any_of_its_addresses() {
        let is_there = |address| is_at(address, "kv-1", "10.0.0.7 fd00::7");
        for address in [
            "10.0.0.7:8080",
            "[fd00::7]:8080",
            "[::ffff:10.0.0.7]:8080",
            "kv-1.kv.default.svc.cluster.local:8080",
            "kv-1:8080",
        ] {
            assert!(is_there(address), "{address}");
        }
        for address in ["10.0.0.70:8080", "[fd00::70]:8080", "kv-10.kv:8080"] {
            assert!(!is_there(address), "{address}");
        }
    }
}
