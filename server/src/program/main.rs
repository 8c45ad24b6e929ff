//! `batchkv-server`: parses the arguments, binds the listener, prints the bound address, and calls
//! [`batchkv_server::run`] or its variant for a data directory or a cluster.

mod access_args;
#[cfg(target_env = "gnu")]
mod allocator;
mod args;
mod assignment;
mod cluster_args;
mod data_settings;
mod features;
mod gateway_args;
mod help;
mod logging;
mod login_marker;
#[cfg_attr(not(feature = "cluster"), path = "no_member.rs")]
mod member;
mod memory_limit;
mod metrics;
mod open_file_limit;
mod redis_args;
mod report;
mod settings;
mod settings_list;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, bail};
use batchkv_cli::stop_signals::StopSignals;
use batchkv_cli::terminal;
use batchkv_security::{AccessControl, PeerSettings, ServerFiles};
use batchkv_server::config::Config;
use batchkv_server::executor::durable::{CHECKPOINT_AFTER_BYTES, Durability, SEGMENT_BYTES};
use batchkv_server::net::listeners::Listeners;
use batchkv_server::net::protocol_kind::ProtocolKind;
use batchkv_server::run_durable;
use batchkv_server::stats::Snapshot;
use batchkv_server::{Observer, run};
use batchkv_telemetry::container::Container;

use data_settings::DataSettings;
use login_marker::LoginMarker;
use metrics::metrics;
use nix::sys::resource::{Resource, setrlimit};
use report::{Rates, Report, ReportThread};
use settings::ServerSettings;
use tokio::runtime::Builder;
use tokio::time::timeout;

/// The exit code of a server that lost its membership and can join again after a restart: `EX_TEMPFAIL` of
/// `sysexits.h`.
const START_AGAIN: u8 = 75;

fn main() -> ExitCode {
    let settings = match settings::parse(batchkv_cli::command_line().into_iter()) {
        Ok(settings) => settings,
        Err(said) => return terminal::end_in_log("batchkv-server", &said),
    };
    let log = settings.log.clone();
    let Err(error) = serve(settings) else {
        return ExitCode::SUCCESS;
    };
    if member::was_dropped_while_joining(&error) {
        tracing::warn!("{error:#}: it joins again as a new server");
        log.write_failure(&format!(
            "the server cannot start itself again: {}",
            start_again()
        ));
    }
    let message = format!("{error:#}");
    log.write_failure(&message);
    batchkv_cli::failure::report("failed", &message, &[]);
    if member::has_lost_membership(&error) {
        ExitCode::from(START_AGAIN)
    } else {
        ExitCode::FAILURE
    }
}

/// Replaces this process by a new start with the same command line, so that no thread, lock or port of the former member is left.
/// Returns only if that fails.
fn start_again() -> io::Error {
    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_default();
    match std::env::current_exe() {
        Ok(program) => Command::new(program).arg0(name).args(words).exec(),
        Err(error) => error,
    }
}

fn serve(mut settings: ServerSettings) -> anyhow::Result<()> {
    settings.log.install()?;
    features::check_real().map_err(anyhow::Error::msg)?;
    fit_memory(&settings)?;
    let access = access(settings.access.take())?;
    let login_marker = LoginMarker::checked(settings.data.as_ref(), &access)?;
    if settings.check {
        return check_paths(&settings);
    }
    fit_open_files(&mut settings.config, settings.cluster.is_some());
    let (listener, bound) = bind(settings.listen).context("cannot listen on --listen")?;
    warn_if_open(bound, settings.missing_for_strangers.as_deref());
    let metrics = bind_optional(settings.metrics_listen, "--metrics-listen")?;
    let (listeners, others) = bind_others(listener, &settings)?;
    let report = Report::new(
        settings.stats_file.as_deref(),
        settings.resources_file.as_deref(),
        bound,
        rates(&settings),
    )?;
    // From here on the server creates only files with records.
    batchkv_journal::make_new_files_private();
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let durability = settings.data.map(durability);
    let membership = { settings.cluster }
        .map(|cluster| cluster.membership(durability.clone()))
        .transpose()?;
    runtime.block_on(async {
        let mut stop = StopSignals::new()?;
        let probed = Arc::new(ProbeState::default());
        let stopping = async {
            stop.next().await;
            probed.is_stopping.store(true, Ordering::Relaxed);
        };
        tokio::spawn(access.clone().keep_current(|text| tracing::warn!("{text}")));
        let metrics = metrics.and_then(|metrics| serve_metrics(metrics, &probed, &access));
        let others = other_addresses(&access, others, metrics);
        let mut reporting = None;
        let started = |handle: batchkv_server::Handle| {
            login_marker.write(&access);
            let observer = handle.observer();
            let _started_once = probed.observer.set(observer.clone());
            reporting = Some(report.start(observer.clone(), bound, others));
        };
        let listeners = listeners
            .guarded_by(access.clone())
            .answered_while_starting()?;
        let config = settings.config;
        let totals = match (membership, durability) {
            (Some(membership), _) => {
                let served = member::run_member(config, membership, listeners, started, stopping);
                let ended = served.await.map_err(anyhow::Error::from);
                if ended.is_ok() && !probed.is_stopping.load(Ordering::Relaxed) {
                    await_removal_of_pod(&mut stop).await;
                }
                cancel_rejoin_if_stopped(ended, &probed, &mut stop).await?
            }
            (None, Some(durability)) => {
                run_durable(config, durability, listeners, started, stopping).await?
            }
            (None, None) => Some(run(config, listeners, started, stopping).await?),
        };
        match (totals, reporting) {
            (Some(totals), Some(reporting)) => conclude(reporting?, &totals),
            _ => Ok(()),
        }
    })
}

fn fit_memory(settings: &ServerSettings) -> anyhow::Result<()> {
    let limit_bytes = Container::here().memory_limit_bytes();
    if settings.cluster.is_some() {
        memory_limit::check_member(limit_bytes)?;
    }
    #[cfg(target_env = "gnu")]
    if let Some(bytes) = settings.config.max_memory_bytes.or(limit_bytes) {
        allocator::limit_arenas(bytes);
    }
    #[cfg(target_env = "gnu")]
    if let Some(bytes) = limit_bytes.filter(|_| settings.cluster.is_some()) {
        allocator::trim_within(bytes)?;
    }
    Ok(())
}

/// Kubernetes restarts a program that ends. A drained server would then join again, and take replicas just before its pod is removed.
async fn await_removal_of_pod(stop: &mut StopSignals) {
    const TIME_LIMIT: Duration = Duration::from_secs(60);
    if std::process::id() == 1 && std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        tracing::info!(
            "this server is empty: remove its pod within {TIME_LIMIT:?}, or it joins again"
        );
        let _elapsed = timeout(TIME_LIMIT, stop.next()).await;
    }
}

/// A member that was told to stop must not start itself again.
async fn cancel_rejoin_if_stopped(
    ended: anyhow::Result<Option<Snapshot>>,
    probed: &ProbeState,
    stop: &mut StopSignals,
) -> anyhow::Result<Option<Snapshot>> {
    if !ended.as_ref().is_err_and(member::was_dropped_while_joining) {
        return ended;
    }
    let is_stopped = probed.is_stopping.load(Ordering::Relaxed)
        || timeout(Duration::ZERO, stop.next()).await.is_ok();
    if is_stopped { Ok(None) } else { ended }
}

/// Finds the paths at which a start could create nothing. It tests no permissions, because the server may run as another user.
fn check_paths(settings: &ServerSettings) -> anyhow::Result<()> {
    if let Some(DataSettings { directory, .. }) = &settings.data
        && let Some(existing) = directory.ancestors().find(|path| path.exists())
        && !existing.is_dir()
    {
        bail!(
            "--data-dir: {} is a file: name a directory",
            existing.display()
        );
    }
    for (flag, file) in [
        ("--stats-file", &settings.stats_file),
        ("--resources-file", &settings.resources_file),
    ] {
        if let Some(file) = file
            && (file.is_dir() || !file.with_file_name(".").is_dir())
        {
            bail!(
                "{flag} {}: name a file in a directory that exists",
                file.display()
            );
        }
    }
    Ok(())
}

fn durability(data: DataSettings) -> Durability {
    Durability {
        directory: data.directory,
        sync: data.sync,
        segment_bytes: SEGMENT_BYTES,
        checkpoint_after_bytes: CHECKPOINT_AFTER_BYTES,
        // The log has the same messages as events.
        notice: Arc::new(drop),
    }
}

/// Adds the listeners of the other protocols. Also returns a line with the address of each.
#[cfg_attr(
    not(all(feature = "resp", feature = "gateway")),
    allow(unused_variables)
)]
fn bind_others(
    native: TcpListener,
    settings: &ServerSettings,
) -> anyhow::Result<(Listeners, Vec<String>)> {
    let gateway_args::GatewaySettings {
        http,
        grpc,
        has_reflection,
    } = settings.gateway;
    let redis = &settings.redis;
    let ports: &[(ProtocolKind, Option<SocketAddr>, &str, &str)] = &[
        #[cfg(feature = "resp")]
        (ProtocolKind::Resp, redis.listen, "resp", "redis "),
        #[cfg(feature = "resp")]
        (
            ProtocolKind::Resp,
            redis.external_listen,
            "resp-external",
            "redis-external ",
        ),
        #[cfg(feature = "gateway")]
        (ProtocolKind::Http, http, "http", "http http://"),
        #[cfg(feature = "gateway")]
        (ProtocolKind::Grpc { has_reflection }, grpc, "grpc", "grpc "),
        #[cfg(feature = "resp")]
        (
            ProtocolKind::Sentinel,
            redis.sentinel_listen,
            "sentinel",
            "sentinel ",
        ),
        #[cfg(feature = "resp")]
        (
            ProtocolKind::Sentinel,
            redis.sentinel_external_listen,
            "sentinel-external",
            "sentinel-external ",
        ),
    ];
    let (mut listeners, mut lines) = (Listeners::from(native), Vec::new());
    for &(protocol, address, flag, label) in ports {
        if let Some((listener, bound)) = bind_optional(address, &format!("--{flag}-listen"))? {
            listeners = listeners.and(protocol, listener);
            lines.push(format!("{label}{bound}"));
        }
    }
    Ok((listeners, lines))
}

/// The lines that name the addresses beside the native protocol's.
fn other_addresses(
    access: &AccessControl,
    others: Vec<String>,
    metrics: Option<SocketAddr>,
) -> Vec<String> {
    let metrics = metrics.map(|address| format!("metrics http://{address}/metrics"));
    let others = others.into_iter().chain(metrics);
    match access.certificate_end() {
        Some(_) => others.map(|it| it.replace("http://", "https://")).collect(),
        None => others.collect(),
    }
}

/// Writes the last figures, and tells what went wrong while the server ran.
fn conclude(reporting: ReportThread, totals: &Snapshot) -> anyhow::Result<()> {
    let is_written = reporting.finish(totals);
    if totals.panics > 0 {
        let panics = totals.panics;
        bail!("{panics} connections or threads ended in a panic; please report it");
    }
    if !is_written {
        bail!(
            "the server ran to its end, but not all of its output was written; see the messages above"
        );
    }
    Ok(())
}

/// Reads the files that decide who may connect.
fn access(files: Option<(ServerFiles, PeerSettings)>) -> anyhow::Result<AccessControl> {
    let Some((files, peers)) = files else {
        return Ok(AccessControl::default());
    };
    // A core dump would have the server's key. The kernel passes it to no program either if the limit is 1 byte.
    let _ = setrlimit(Resource::RLIMIT_CORE, 1, 1);
    let access = AccessControl::load(files, peers)?;
    for warning in access.warnings() {
        tracing::warn!("{warning}");
    }
    Ok(access)
}

/// Tells the operator that other machines can use the server as they like. `missing` are the flags that prevent it.
fn warn_if_open(bound: SocketAddr, missing: Option<&str>) {
    if let Some(missing) = missing
        && !bound.ip().to_canonical().is_loopback()
    {
        tracing::warn!(
            "any client that reaches {bound} may read, write and administer: add {missing} to restrict access"
        );
    }
}

/// Raises the limit of open files, and lowers `max_connections` to what it allows. The server reports the lower
/// number.
fn fit_open_files(config: &mut Config, is_member: bool) {
    let Some(files) = batchkv_cli::open_file_limit::raise_limit() else {
        return;
    };
    let connections = open_file_limit::connections(files, config.threads, is_member);
    if connections < config.max_connections {
        tracing::warn!(
            "at most {connections} connections can be open at a time, and not {} (--max-connections): the \
             limit of open files is {files} (ulimit -Hn)",
            config.max_connections
        );
        config.max_connections = connections;
    }
}

fn bind(address: SocketAddr) -> anyhow::Result<(TcpListener, SocketAddr)> {
    let bind = || {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let bound = listener.local_addr()?;
        io::Result::Ok((listener, bound))
    };
    bind().with_context(|| address.to_string())
}

fn bind_optional(
    address: Option<SocketAddr>,
    flag: &str,
) -> anyhow::Result<Option<(TcpListener, SocketAddr)>> {
    let bound = address.map(bind).transpose();
    bound.with_context(|| format!("cannot listen on {flag}"))
}

/// With --stats-file, which run-cluster.sh passes, the log has rates for each second. Members of a cluster and servers
/// with --metrics-listen run for long, and their rates are read elsewhere.
fn rates(settings: &ServerSettings) -> Rates {
    let is_watched_elsewhere = settings.cluster.is_some() || settings.metrics_listen.is_some();
    match (&settings.stats_file, is_watched_elsewhere) {
        (Some(_), _) => Rates::Always,
        (None, true) => Rates::Never,
        (None, false) => Rates::WhileServing,
    }
}

/// The state from which probes and metrics are answered.
#[derive(Default)]
struct ProbeState {
    /// Empty until the server serves.
    observer: OnceLock<Observer>,
    is_stopping: AtomicBool,
}

impl ProbeState {
    fn is_ready(&self) -> bool {
        let is_stopping = self.is_stopping.load(Ordering::Relaxed);
        !is_stopping && self.observer.get().is_some_and(Observer::is_ready)
    }

    fn metrics(&self, access: &AccessControl) -> Vec<batchkv_telemetry::metrics::Metric> {
        let metrics = self.observer.get().map(|it| metrics(it, access));
        metrics.unwrap_or_default()
    }
}

/// Serves probes and metrics for as long as the program runs, also before the server serves. Returns the address. If
/// metrics cannot be served, the server reports it and runs without them.
fn serve_metrics(
    (listener, address): (TcpListener, SocketAddr),
    probed: &Arc<ProbeState>,
    access: &AccessControl,
) -> Option<SocketAddr> {
    let listener = tokio::net::TcpListener::from_std(listener);
    let listener = listener
        .inspect_err(|error| tracing::warn!("metrics are not served: {error}"))
        .ok()?;
    let (metrics, is_ready) = (Arc::clone(probed), Arc::clone(probed));
    let shown = access.clone();
    tokio::spawn(batchkv_telemetry::metrics::serve(
        listener,
        Arc::new(move || metrics.metrics(&shown)),
        Some(Arc::new(move || is_ready.is_ready())),
        access.clone(),
        batchkv_version::VERSION,
        batchkv_version::COMMIT,
    ));
    Some(address)
}
