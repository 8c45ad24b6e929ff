//! Serves a program's metrics to Prometheus over HTTP: `GET /metrics`, in the OpenMetrics text format. A server program also
//! answers `GET /live` with status 200 while it runs, and `GET /ready` with 200 if it can take clients, otherwise with 503.
//! On a server with users, `/metrics` needs the token of one, as `authorization: Bearer TOKEN`.
//!
//! The metrics are computed for each request; this module stores none.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use batchkv_security::{AccessControl, FAILED_LOGIN_TIME, ListenerKind, PeerAccess};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// The time limit for a whole request and its answer.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
/// The most open connections. For one more, the server closes the oldest, which has had the most time to send its request.
const CONNECTIONS_MAX: usize = 32;
/// The most connections that wait to be accepted; the kernel may allow fewer.
const CONNECTIONS_WAITING_MAX: i32 = 4096;
/// Time between two attempts to accept when the process has no file descriptor left.
const ACCEPT_RETRY_TIME: Duration = Duration::from_millis(50);
const FORMAT: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// One metric, with a single value or one for each value of a label.
#[derive(Debug, Clone, PartialEq)]
pub struct Metric {
    /// The name, in snake case with the unit last; the encoder appends `_total` to counters.
    pub name: &'static str,
    /// The description, without a full stop.
    pub help: &'static str,
    /// The present value.
    pub value: Value,
}

/// The value of a metric.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A number that only grows.
    Counter(u64),
    /// Numbers that only grow: the label's name, and a count for each of its values.
    Counters(&'static str, Vec<(&'static str, u64)>),
    /// A number that goes up and down.
    Gauge(u64),
    /// A histogram of durations.
    Durations(Durations),
}

/// Durations, counted in buckets.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Durations {
    /// Ascending upper bounds, each with the number of durations up to it and above the previous bound.
    pub buckets: Vec<(Duration, u64)>,
    /// The number of durations above the last bound.
    pub above: u64,
    /// The sum of all durations.
    pub sum: Duration,
}

/// Computes a program's metrics.
pub type Figures = Arc<dyn Fn() -> Vec<Metric> + Send + Sync>;

/// Makes the text of `/metrics`.
type Render = Arc<dyn Fn() -> Result<String, fmt::Error> + Send + Sync>;

/// Whether a program can take clients.
pub type IsReady = Arc<dyn Fn() -> bool + Send + Sync>;

/// Answers requests for ever; `is_ready` is given for server programs. The server accepts every connection at once, even if many
/// are idle: a supervisor ends a program that does not answer a probe in time.
///
/// `access` decides who may read the metrics. `version` and `commit` are the labels of the metric `batchkv_build_info`.
///
/// The future is boxed so that the HTTP server is compiled here, and not again in each program.
pub fn serve(
    listener: TcpListener,
    figures: Figures,
    is_ready: Option<IsReady>,
    access: AccessControl,
    version: &'static str,
    commit: &'static str,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let render = move || {
        // A gauge, because parsers of Prometheus' own text format refuse the type `info`.
        let build = Family::<_, Gauge>::default();
        let labels = [("version", version), ("commit", commit)];
        build.get_or_create(&labels).set(1);
        let mut registry = Registry::default();
        registry.register(
            "batchkv_build_info",
            "The program's version and commit",
            build,
        );
        text(registry, figures())
    };
    Box::pin(accept(listener, Arc::new(render), is_ready, access))
}

async fn accept(
    listener: TcpListener,
    render: Render,
    is_ready: Option<IsReady>,
    access: AccessControl,
) {
    // If this fails, fewer connections can wait at the same time.
    let _ = SockRef::from(&listener).listen(CONNECTIONS_WAITING_MAX);
    let mut open: VecDeque<JoinHandle<()>> = VecDeque::with_capacity(CONNECTIONS_MAX);
    loop {
        let accepted = listener.accept().await;
        open.retain(|connection| !connection.is_finished());
        if (open.len() == CONNECTIONS_MAX || accepted.is_err())
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        match accepted {
            Ok((stream, _)) => {
                let served = serve_one(
                    stream,
                    Arc::clone(&render),
                    is_ready.clone(),
                    access.clone(),
                );
                // Errors of a slow or vanished peer concern only that peer.
                open.push_back(tokio::spawn(async {
                    let _ = timeout(REQUEST_TIME_MAX, served).await;
                }));
            }
            Err(_) => sleep(ACCEPT_RETRY_TIME).await,
        }
    }
}

async fn serve_one(
    stream: TcpStream,
    render: Render,
    is_ready: Option<IsReady>,
    access: AccessControl,
) {
    let Ok((stream, peer)) = access.admit(stream, ListenerKind::Http).await else {
        return;
    };
    let service = service_fn(move |request| {
        let refused = refused(&request, peer.clone());
        let answer = refused.unwrap_or_else(|| answer(&request, &render, is_ready.as_ref()));
        async {
            if answer.status() == StatusCode::UNAUTHORIZED {
                sleep(FAILED_LOGIN_TIME).await;
            }
            Ok::<_, Infallible>(answer)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    let _ = connection.await;
}

/// The answer to a request for metrics by somebody who is no user.
fn refused(request: &Request<Incoming>, mut peer: PeerAccess) -> Option<Response<Full<Bytes>>> {
    let token = request
        .headers()
        .get(AUTHORIZATION)
        .map(HeaderValue::as_bytes);
    let is_user = peer.log_in_by_header(token).is_ok() && peer.may_read_metrics();
    if is_user || request.uri().path() != "/metrics" {
        return None;
    }
    let text = "this server has users: send `authorization: Bearer TOKEN`\n";
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = StatusCode::UNAUTHORIZED;
    let bearer = HeaderValue::from_static("Bearer");
    response.headers_mut().insert(WWW_AUTHENTICATE, bearer);
    Some(response)
}

fn answer(
    request: &Request<Incoming>,
    render: &Render,
    is_ready: Option<&IsReady>,
) -> Response<Full<Bytes>> {
    let (status, text) = match (request.method(), request.uri().path(), is_ready) {
        (&Method::GET, "/metrics", _) => match render() {
            Ok(text) => (StatusCode::OK, text),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        },
        (&Method::GET, "/live", Some(_)) => (StatusCode::OK, "live\n".into()),
        (&Method::GET, "/ready", Some(is_ready)) => match is_ready() {
            true => (StatusCode::OK, "ready\n".into()),
            false => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".into()),
        },
        (_, _, None) => (StatusCode::NOT_FOUND, "allowed is GET /metrics\n".into()),
        (_, _, Some(_)) => {
            let allowed = "allowed are GET /metrics, /live and /ready\n";
            (StatusCode::NOT_FOUND, allowed.into())
        }
    };
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    if status == StatusCode::OK {
        let format = HeaderValue::from_static(FORMAT);
        response.headers_mut().insert(CONTENT_TYPE, format);
    }
    response
}

/// The metrics in the OpenMetrics text format, after those that `registry` has already.
fn text(mut registry: Registry, metrics: Vec<Metric>) -> Result<String, fmt::Error> {
    registry.register_collector(Box::new(Page(metrics)));
    let mut text = String::new();
    encode(&mut text, &registry)?;
    Ok(text)
}

#[derive(Debug)]
struct Page(Vec<Metric>);

impl Collector for Page {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for Metric { name, help, value } in &self.0 {
            value.encode(encoder.encode_descriptor(name, help, None, value.metric_type())?)?;
        }
        Ok(())
    }
}

impl EncodeMetric for Value {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        match self {
            Self::Counter(count) => ConstCounter::new(*count).encode(encoder),
            Self::Gauge(amount) => ConstGauge::new(*amount as i64).encode(encoder),
            Self::Counters(label, counts) => {
                for &(value, count) in counts {
                    ConstCounter::new(count).encode(encoder.encode_family(&[(*label, value)])?)?;
                }
                Ok(())
            }
            Self::Durations(durations) => {
                let bound = |&(bound, count): &(Duration, u64)| (bound.as_secs_f64(), count);
                let mut buckets: Vec<(f64, u64)> = durations.buckets.iter().map(bound).collect();
                buckets.push((f64::INFINITY, durations.above));
                let count = buckets.iter().map(|(_, count)| count).sum();
                let sum = durations.sum.as_secs_f64();
                encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
            }
        }
    }

    fn metric_type(&self) -> MetricType {
        match self {
            Self::Counter(_) | Self::Counters(..) => MetricType::Counter,
            Self::Gauge(_) => MetricType::Gauge,
            Self::Durations(_) => MetricType::Histogram,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Checks that an answer takes much less time than that many idle connections would need to time out.
    #[tokio::test]
    async fn idle_connections_do_not_delay_a_probe() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let figures: Figures = Arc::new(Vec::new);
        let is_ready: IsReady = Arc::new(|| true);
        let access = AccessControl::default();
        tokio::spawn(serve(listener, figures, Some(is_ready), access, "1", "c"));
        let mut idle = Vec::new();
        for _ in 0..300 {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        let probe = async {
            let mut stream = TcpStream::connect(address).await?;
            { stream.write_all(b"GET /ready HTTP/1.1\r\nHost: kv\r\n\r\n") }.await?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await?;
            std::io::Result::Ok(answer)
        };
        let answer = timeout(Duration::from_secs(60), probe).await;
        let answer = answer.expect("a probe is answered at once").unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        assert_eq!(idle.len(), 300);
    }

    #[test]
    fn the_text_is_what_openmetrics_asks_for() {
        let metric = |name, value| Metric {
            name,
            help: "Help",
            value,
        };
        let durations = Durations {
            buckets: vec![(Duration::from_micros(1), 3), (Duration::from_micros(2), 4)],
            above: 5,
            sum: Duration::from_millis(1),
        };
        let text = text(
            Registry::default(),
            vec![
                metric("connections", Value::Gauge(2)),
                metric("operations", Value::Counters("kind", vec![("get", 7)])),
                metric("took_seconds", Value::Durations(durations)),
            ],
        );
        let expected = "# HELP connections Help\n# TYPE connections gauge\nconnections 2\n\
                        # HELP operations Help\n# TYPE operations counter\noperations_total{kind=\"get\"} 7\n\
                        # HELP took_seconds Help\n# TYPE took_seconds histogram\n\
                        took_seconds_sum 0.001\ntook_seconds_count 12\n\
                        took_seconds_bucket{le=\"0.000001\"} 3\ntook_seconds_bucket{le=\"0.000002\"} 7\n\
                        took_seconds_bucket{le=\"+Inf\"} 12\n# EOF\n";
        assert_eq!(text.unwrap(), expected);
    }
}
