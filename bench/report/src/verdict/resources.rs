//! Checks of the bottleneck of a run: threads, machines, links, replicas.

use super::facts::{Facts, Machine, ObservedServer, RunFacts};
use super::judgement::{
    CheckOutcome, Checked, Judgement, checked, checked_if, not_asked, not_made,
};
use crate::text::counted;

/// A worker thread that is busy for more than this part of the time is the bottleneck, not the servers.
const WORKER_BUSY: f64 = 0.9;
/// A server thread that is busy for at most this part of the time could do more.
const SERVER_BUSY: f64 = 0.8;
/// Part of a machine's cores that others may use while less than [`IDLE_MIN`] is idle.
const OTHERS_MAX: f64 = 0.1;
/// If at least this part of the cores is idle, others did not slow the run down.
const IDLE_MIN: f64 = 0.05;
/// A link that carries more than this part of its speed is the bottleneck.
pub(crate) const LINK_FULL: f64 = 0.9;
/// Part of the CPU time that a container allows. The kernel slows programs down that use nearly all of it.
const QUOTA_USED_MAX: f64 = 0.9;

pub(super) fn clients_limit(facts: &Facts) -> Checked {
    let Some(worker) = facts.busiest_worker else {
        return not_made(
            "The CPU time of the client's threads is not known at both ends of the measured window: its machine does not report it \
             (/proc), or the run ended early.",
        );
    };
    let silent = |server: &&ObservedServer| server.busiest_thread.is_none();
    if let Some(server) = facts.servers.iter().find(silent) {
        return not_made(format!(
            "Server {} did not report the CPU time of its threads at both ends of the measured window; look at its log.",
            server.address
        ));
    }
    let servers = { facts.servers.iter() }.filter_map(|server| server.busiest_thread);
    compare_threads(worker, &servers.collect::<Vec<_>>())
}

impl Judgement {
    /// Applies `clients-limit` anew, with the busiest thread of each server. The clients cannot see those of another store.
    pub(crate) fn judge_clients_limit(&mut self, busiest_worker: Option<f64>, servers: &[f64]) {
        const RULE: &str = "clients-limit";
        let Some(worker) = busiest_worker else {
            return;
        };
        self.findings.retain(|it| it.rule != RULE);
        self.checked.retain(|it| it.rule != RULE);
        self.add_outcome(RULE, compare_threads(worker, servers), None);
    }
}

/// The arguments are the use of the busiest worker, and of each server's busiest thread.
fn compare_threads(worker: f64, servers: &[f64]) -> Checked {
    let busiest = servers.iter().copied().fold(0.0, f64::max);
    let problem = (worker > WORKER_BUSY && busiest <= SERVER_BUSY).then(|| {
        format!(
            "The client is the bottleneck: its busiest worker thread was busy {:.0} % of the measured window, and no server's thread \
             more than {:.0} %. Use more worker threads (--threads) or more clients.",
            100.0 * worker,
            100.0 * busiest
        )
    });
    let servers = servers.len();
    checked_if(
        servers > 0,
        format!("the client's workers and the threads of {servers} servers"),
        problem,
    )
}

/// A client that uses all that its container allows is slowed down, however idle the machine is.
pub(super) fn cpu_quota(facts: &Facts) -> Checked {
    let Some((allowed, used)) = facts.container_cores else {
        return not_asked("no container limits the client's CPU time");
    };
    let problem = (used > QUOTA_USED_MAX * allowed).then(|| {
        format!(
            "The client's container may be the bottleneck: it allows {allowed:.1} cores and {used:.1} were used in the \
             window. Raise its limit (cpu.max), or run the client outside it."
        )
    });
    checked(
        format!("the {allowed:.1} cores that the container allows"),
        problem,
    )
}

/// Whether this is the URL of another store on the client's machine.
pub(crate) fn is_store_on_loopback(address: &str) -> bool {
    ["://127.", "://localhost:", "://[::1]"]
        .iter()
        .any(|host| address.contains(host))
}

pub(super) fn shared_machine(facts: &Facts) -> Checked {
    if facts.shares_machine {
        return not_asked("servers and clients share machines on purpose");
    }
    let here = { facts.servers.iter() }.filter(|server| {
        server.on_client_machine == Some(true) || is_store_on_loopback(&server.address)
    });
    let here: Vec<&str> = here.map(|server| server.address.as_str()).collect();
    let silent = |server: &&ObservedServer| server.on_client_machine.is_none();
    if let (true, Some(server)) = (here.is_empty(), facts.servers.iter().find(silent)) {
        return not_made(format!(
            "Server {} did not report its machine, or reported one that its address does not belong to, so \
             it may run on the client's machine; look at its log.",
            server.address
        ));
    }
    let problem = (!here.is_empty()).then(|| {
        format!(
            "Client and server ({}) share this machine's cores. Compare the figures only with others of this machine, or use \
             two machines.",
            here.join(", ")
        )
    });
    checked(
        format!("the machines of {}", counted(facts.servers.len(), "server")),
        problem,
    )
}

pub(super) fn bridge(facts: &Facts) -> Checked {
    let Some(servers) = facts.bridged_servers else {
        return not_asked("the clients connect to the servers themselves");
    };
    let mut reason = "The clients reach the store through bridges. Latencies include the bridge, and a wrong answer may come from \
                      it or from its client library."
        .to_owned();
    if servers > 1 {
        reason += " Each server's rate is not known, and no server is read on its own.";
    }
    (CheckOutcome::Spoke, reason)
}

/// A cluster with fewer replicas does less work for each write.
pub(super) fn missing_replicas(facts: &Facts) -> Checked {
    let Some(cluster) = &facts.cluster else {
        return not_asked("the servers are in no cluster of batchkv");
    };
    let ends = [("start", cluster.at_begin), ("end", cluster.at_end)];
    let problem = ends.into_iter().find_map(|(end, state)| {
        let state = state.filter(|state| state.missing_replicas > 0)?;
        Some(format!(
            "Each of {} partitions should have {} replicas, but the cluster lacked {} in total at the {end} of the measured window. \
             Writes reached fewer servers than requested; start the missing servers, or lower --replicas.",
            cluster.partitions, state.replicas, state.missing_replicas
        ))
    });
    if problem.is_none() && ends.iter().any(|(_, state)| state.is_none()) {
        return not_made(
            "No member reported the cluster's replicas at both ends of the measured window; look at the servers' logs.",
        );
    }
    checked(
        "the cluster's status at the start and end of the measured window",
        problem,
    )
}

pub(super) fn crowded(facts: &RunFacts) -> Checked {
    if facts.machines.is_empty() {
        return not_asked("the launcher collects the samples of all machines");
    }
    let problems: Vec<String> = facts.machines.iter().filter_map(cores_of_others).collect();
    let unseen = { facts.machines.iter() }.find(|machine| machine.usage.is_none());
    if let (true, Some(machine)) = (problems.is_empty(), unseen) {
        return not_made(format!(
            "The resources that {} used in the measured window are not known; start the servers with `batchkv run` or \
             run-cluster.sh, which collects them.",
            machine.name
        ));
    }
    let problem = (!problems.is_empty()).then(|| {
        format!("Other programs or virtual machines used {}, and hardly any core was idle. Stop them, or use another machine.", problems.join(", "))
    });
    checked(
        format!(
            "the samples of {}",
            counted(facts.machines.len(), "machine")
        ),
        problem,
    )
}

/// Only programs that the run did not start take cores from it. A busy run alone leaves no core idle.
fn cores_of_others(machine: &Machine) -> Option<String> {
    let usage = machine.usage.as_ref()?;
    let cores = usage.cores.max(1) as f64;
    let busy = usage.user_cores + usage.system_cores + usage.steal_cores;
    let others = busy - machine.own_cores;
    let idle = 1.0 - (usage.busy_cores() + usage.steal_cores) / cores;
    (others > OTHERS_MAX * cores && idle < IDLE_MIN)
        .then(|| format!("{others:.1} of {cores} cores on {}", machine.name))
}

pub(super) fn link_full(facts: &RunFacts) -> Checked {
    if facts.has_emulated_links {
        return not_asked("the testbed measures what its links allow; the summary has their use");
    }
    let use_of = |machine: &Machine| machine.usage.map_or(0.0, |usage| usage.link_use);
    let used: Vec<_> = facts
        .machines
        .iter()
        .filter(|it| use_of(it) > 0.0)
        .collect();
    let Some(busiest) = used.iter().max_by(|a, b| use_of(a).total_cmp(&use_of(b))) else {
        return not_asked("no observed interface of known speed carried traffic");
    };
    let note = (use_of(busiest) > LINK_FULL).then(|| {
        format!(
            "The run is limited by the link: that of {} carried {:.0} % of its speed in one direction.",
            busiest.name,
            100.0 * use_of(busiest)
        )
    });
    checked(
        format!("the links of {}", counted(used.len(), "machine")),
        note,
    )
}
