//! The gRPC interface: finds the service of each request, and ends the request at the client's deadline.

mod batch;
mod messages;
mod records;
mod updates;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::http::HeaderMap;
use hyper::{Request, Response, Uri};
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service};
use tonic::server::NamedService;
use tonic::{Code, Status};
use tonic_health::ServingStatus;
use tonic_health::server::{HealthReporter, health_reporter};

use crate::request_body::{MESSAGE_BYTES_MAX, RequestBody};
use crate::store::Store;
use generated::raw_kv_server::RawKvServer;
use records::Records;

/// The code that the test in `server/gateway/generator` generates from `proto/batchkv/v1/raw_kv.proto`.
#[allow(clippy::enum_variant_names, reason = "the fields of a oneof name them")]
#[allow(unreachable_pub, reason = "the generator makes every item public")]
mod generated {
    include!("../generated/batchkv.v1.rs");

    /// The proto file itself, compiled, for clients that ask for it.
    pub(super) const DESCRIPTION: &[u8] = include_bytes!("../generated/batchkv.v1.bin");
}

/// Time between two looks at the server's health.
const HEALTH_PERIOD: Duration = Duration::from_millis(100);
/// Services of other stores that share some of our methods.
const OTHER_STORES: [&str; 2] = ["tinykvpb.TinyKv", "tikvpb.Tikv"];
const SHARED_METHODS: [&str; 3] = [
    "/batchkv.v1.RawKV/RawGet",
    "/batchkv.v1.RawKV/RawPut",
    "/batchkv.v1.RawKV/RawDelete",
];

/// The whole server, and its own service.
const HEALTH_NAMES: [&str; 2] = ["", "batchkv.v1.RawKV"];

type Handler = Box<dyn Fn(Request<Body>) -> BoxFuture<Response<Body>, Infallible> + Send + Sync>;

/// All services, by their names.
pub(crate) struct Services(BTreeMap<&'static str, Handler>);

impl Services {
    /// Also returns the reporter of the health service.
    pub(crate) fn new(store: Arc<Store>, has_reflection: bool) -> (Self, HealthReporter) {
        let mut services = Self(BTreeMap::new());
        let records = RawKvServer::new(Records::new(store));
        services.add(records.max_decoding_message_size(MESSAGE_BYTES_MAX));
        let (reporter, health) = health_reporter();
        services.add(health);
        if has_reflection {
            let builder = || {
                tonic_reflection::server::Builder::configure()
                    .register_encoded_file_descriptor_set(generated::DESCRIPTION)
                    .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            };
            // Older tools ask for the older version.
            services.add(builder().build_v1().expect("the description is valid"));
            services.add(builder().build_v1alpha().expect("the description is valid"));
        }
        (services, reporter)
    }

    fn add<S>(&mut self, service: S)
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send,
    {
        let call = move |request| -> BoxFuture<Response<Body>, Infallible> {
            let mut service = service.clone();
            Box::pin(async move { service.call(request).await })
        };
        self.0.insert(S::NAME, Box::new(call));
    }

    pub(crate) async fn respond(&self, mut request: Request<RequestBody>) -> Response<Body> {
        if let Some(path) = own_path(request.uri().path()) {
            *request.uri_mut() = Uri::from_static(path);
        }
        let name = request.uri().path().split('/').nth(1).unwrap_or_default();
        let Some(handler) = self.0.get(name) else {
            let text = format!("there is no service {name}; records are in batchkv.v1.RawKV");
            return Status::unimplemented(text).into_http();
        };
        let time_max = client_timeout(request.headers());
        let response = handler(request.map(|body| Body::new(body.map_err(Status::from))));
        let answered = match time_max {
            Some(time_max) => timeout(time_max, response).await,
            None => Ok(response.await),
        };
        match answered {
            Ok(Ok(response)) => with_usual_code(response),
            Err(_) => {
                let text =
                    "the client's deadline has passed; a write takes effect once or not at all";
                Status::deadline_exceeded(text).into_http()
            }
        }
    }
}

/// The path of our own method, for a path of another store that means the same.
fn own_path(path: &str) -> Option<&'static str> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    let is_same = |own: &&str| own.rsplit('/').next() == Some(method);
    let own = SHARED_METHODS.into_iter().find(is_same)?;
    OTHER_STORES.contains(&service).then_some(own)
}

/// The time that the client waits: up to eight digits and a unit, such as `100m` for 100 ms.
fn client_timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let amount: u32 = digits.parse().ok()?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(amount)
}

/// Replaces the code OUT_OF_RANGE, with which tonic refuses a long message, by the one of other gRPC servers.
fn with_usual_code(mut response: Response<Body>) -> Response<Body> {
    if let Some(code) = response.headers_mut().get_mut(Status::GRPC_STATUS)
        && *code == (Code::OutOfRange as i32).to_string()
    {
        *code = (Code::ResourceExhausted as i32).into();
    }
    response
}

/// Reports the server's health to the health service, for ever.
pub(crate) async fn report_health(reporter: HealthReporter, store: &Store) {
    let mut reported = None;
    loop {
        let status = match store.backend.is_ready() {
            true => ServingStatus::Serving,
            false => ServingStatus::NotServing,
        };
        if reported != Some(status) {
            set_health(&reporter, status).await;
            reported = Some(status);
        }
        sleep(HEALTH_PERIOD).await;
    }
}

/// Reports that the server stops, and ends all calls that watch its health.
pub(crate) async fn end_health(mut reporter: HealthReporter) {
    set_health(&reporter, ServingStatus::NotServing).await;
    for service in HEALTH_NAMES {
        reporter.clear_service_status(service).await;
    }
}

async fn set_health(reporter: &HealthReporter, status: ServingStatus) {
    for service in HEALTH_NAMES {
        reporter.set_service_status(service, status).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_of_other_stores_are_ours_if_they_mean_the_same() {
        assert_eq!(own_path("/tinykvpb.TinyKv/RawGet"), Some(SHARED_METHODS[0]));
        assert_eq!(own_path("/tikvpb.Tikv/RawDelete"), Some(SHARED_METHODS[2]));
        for other in [
            "/tikvpb.Tikv/RawScan",
            "/x.Y/RawGet",
            "/tikvpb.Tikv",
            "*",
            "",
        ] {
            assert_eq!(own_path(other), None, "{other}");
        }
    }

    #[test]
    fn timeouts_have_a_unit() {
        let timeout = |text: &str| {
            let headers = [("grpc-timeout".parse().unwrap(), text.parse().unwrap())];
            client_timeout(&HeaderMap::from_iter(headers))
        };
        assert_eq!(timeout("100m"), Some(Duration::from_millis(100)));
        assert_eq!(
            timeout("99999999H"),
            Some(Duration::from_secs(3600 * 99_999_999))
        );
        for wrong in ["", "S", "1", "1s", "-1S", "99999999999S"] {
            assert_eq!(timeout(wrong), None, "{wrong}");
        }
    }
}
