//! etcd's transactions as JSON over HTTP: <https://etcd.io/docs/v3.4/dev-guide/api_grpc_gateway/>. The operations of a frame
//! share transactions.

mod errors;
mod http;

use std::collections::{HashSet, VecDeque};
use std::fmt::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use batchkv_protocol::{Answer, Counters, Operation, Refusal};
use serde::Deserialize;
use serde_json::{Value, json};

use self::errors::COMPACTION;
use crate::contents::{Contents, FIRST_KEYS, keys_if_listed};
use crate::endpoint::Endpoint;
use crate::run_settings::RunSettings;
use crate::store::{Fault, Parsed, Removed, Reply, StoreProtocol, StoreStatus, StoreStream};
use crate::update::untranslatable;

const NAME: &str = "etcd";
/// The default of `--max-txn-ops`.
const OPERATIONS_DEFAULT: usize = 128;
/// A transaction is sent at this length. `--max-request-bytes` allows 1.5 MiB by default, without base64.
const BODY_BYTES: usize = 1 << 20;

/// See the module. It has no `Debug`, which would show the token.
#[derive(Clone, Default)]
pub(crate) struct Etcd {
    operations_max: usize,
    /// The transaction that is being built: its operations in JSON, and the keys that it writes.
    body: String,
    written: HashSet<Vec<u8>>,
    asked: Vec<OperationKind>,
    /// The transactions without a reply.
    due: VecDeque<Vec<OperationKind>>,
    /// The answers of the last reply. The first `given` of them were given.
    answers: Vec<Found>,
    given: usize,
    /// The header with the token of the login, or nothing.
    authorization: String,
    /// Whether the address has other servers to go on with.
    fails_over: bool,
    refusal: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OperationKind {
    Get,
    Put,
    Delete,
}

#[derive(Debug, Clone)]
enum Found {
    Value(Vec<u8>),
    Other(Answer<'static>),
}

#[derive(Deserialize)]
struct Transaction {
    #[serde(default)]
    succeeded: bool,
    #[serde(default)]
    responses: Vec<Response>,
}

#[derive(Deserialize)]
struct Response {
    response_range: Option<Range>,
    response_put: Option<Value>,
    response_delete_range: Option<Deleted>,
}

#[derive(Deserialize)]
struct Range {
    #[serde(default)]
    kvs: Vec<Record>,
}

#[derive(Deserialize)]
struct Record {
    #[serde(default)]
    key: String,
    #[serde(default)]
    value: String,
}

#[derive(Deserialize)]
struct Deleted {
    /// A number as text; zero is left out.
    deleted: Option<String>,
}

impl Etcd {
    /// Sends the transaction that is being built.
    fn end_transaction(&mut self, commands: &mut Vec<u8>) {
        if self.asked.is_empty() {
            return;
        }
        let body = format!("{{\"success\":[{}]}}", self.body);
        http::request("POST /v3/kv/txn", &self.authorization, &body, commands);
        self.body.clear();
        self.written.clear();
        self.due.push_back(std::mem::take(&mut self.asked));
    }

    async fn call(
        &self,
        method_and_path: &str,
        body: &str,
        store: &mut StoreStream,
    ) -> Result<http::Response, Fault> {
        let mut request = Vec::new();
        http::request(method_and_path, &self.authorization, body, &mut request);
        store.ask(&request, http::response).await
    }

    async fn log_in(&mut self, endpoint: &Endpoint, store: &mut StoreStream) -> Result<(), Fault> {
        let (Some(name), Some(password)) = (&endpoint.user, &endpoint.password) else {
            return Ok(());
        };
        let login = json!({"name": name, "password": password}).to_string();
        let response = self
            .call("POST /v3/auth/authenticate", &login, store)
            .await?;
        let told: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        match (told["token"].as_str(), told["message"].as_str()) {
            (Some(token), _) => self.authorization = format!("Authorization: {token}\r\n"),
            (_, Some("etcdserver: authentication is not enabled")) => {}
            (_, Some(error)) if error.starts_with("etcdserver: ") => {
                return Err(errors::explained(&response).1);
            }
            // Another program's answer may repeat the password.
            _ => {
                let status = response.status;
                return Err(Fault::lost(format!("the login failed with HTTP {status}")));
            }
        }
        Ok(())
    }

    async fn maintenance_status(&self, store: &mut StoreStream) -> Result<Value, Fault> {
        let response = self
            .call("POST /v3/maintenance/status", "{}", store)
            .await?;
        if response.status != 200 {
            return Err(errors::explained(&response).1);
        }
        let status: Option<Value> = serde_json::from_slice(&response.body).ok();
        let status = status.filter(|status| status["header"].is_object());
        status.ok_or_else(|| Fault::foreign(NAME, &response.body))
    }

    /// The answers to the oldest transaction, which has these operations.
    fn answered(
        &mut self,
        asked: &[OperationKind],
        response: &http::Response,
    ) -> Result<Vec<Found>, Fault> {
        if response.status == 200 {
            return answers(asked, &response.body);
        }
        let (refusal, fault) = errors::explained(response);
        if fault.is_loss && self.fails_over {
            return Err(fault);
        }
        self.refusal = Some(fault.to_string());
        let refusal = refusal.unwrap_or(Refusal::Unsettled);
        Ok(vec![Found::Other(Answer::Refused(refusal)); asked.len()])
    }
}

impl StoreProtocol for Etcd {
    const SCHEME: &'static str = NAME;
    const PORT: u16 = 2379;

    fn new(options: &[String]) -> Result<Self, String> {
        let mut operations_max = OPERATIONS_DEFAULT;
        for option in options {
            let count = option
                .strip_prefix("txn-ops=")
                .and_then(|count| count.parse().ok());
            let count = count.filter(|count| (1..=65_536).contains(count));
            operations_max =
                count.ok_or("etcd has the option txn-ops=COUNT, up to its --max-txn-ops")?;
        }
        Ok(Self {
            operations_max,
            ..Self::default()
        })
    }

    async fn open(&mut self, endpoint: &Endpoint, store: &mut StoreStream) -> Result<(), Fault> {
        self.fails_over = endpoint.fails_over();
        self.log_in(endpoint, store).await?;
        match self.maintenance_status(store).await?["leader"].as_str() {
            None | Some("0") => Err(Fault::new("it has no leader")),
            Some(_) => Ok(()),
        }
    }

    async fn warnings(
        &mut self,
        _run: &RunSettings,
        store: &mut StoreStream,
    ) -> Result<Vec<String>, Fault> {
        let told = self.maintenance_status(store).await?;
        let used = told["dbSize"].as_str().and_then(|bytes| bytes.parse().ok());
        let metrics = self.call("GET /metrics", "", store).await.ok();
        let quota = metrics.and_then(|it| quota_bytes(&String::from_utf8_lossy(&it.body)));
        let mebibytes = |bytes: Option<f64>| {
            bytes.map_or("not told".into(), |bytes| {
                format!("{:.1} MiB", bytes / f64::from(1 << 20))
            })
        };
        let mut warnings = vec![format!(
            "etcd keeps every old value until it is compacted, and this client never compacts. Its database has {}, and its quota \
             is {}. At the quota it refuses the writes of all clients, also after the run. Start it with \
             --auto-compaction-retention and a higher --quota-backend-bytes, or run {COMPACTION} afterwards.",
            mebibytes(used),
            mebibytes(quota)
        )];
        let alarms = told["errors"].as_array().into_iter().flatten();
        let alarms = alarms.filter_map(Value::as_str).map(str::trim);
        warnings.extend(alarms.map(|alarm| format!("etcd reports {alarm:?} already.")));
        Ok(warnings)
    }

    async fn status(&mut self, store: &mut StoreStream) -> Result<StoreStatus, Fault> {
        let told = self.maintenance_status(store).await?;
        let version = told["version"].as_str().unwrap_or("not told");
        let leader = match told["leader"] == told["header"]["member_id"] {
            true => "this member",
            false => "another member",
        };
        // It tells neither its clock nor its counters.
        Ok(StoreStatus {
            counters: Counters::default(),
            settings: vec![
                ("store".into(), format!("{NAME} {version}")),
                ("leader".into(), leader.into()),
                (
                    "operations".into(),
                    format!("transactions of up to {}", self.operations_max),
                ),
            ],
            // It neither evicts nor expires records by itself.
            removed: Some(Removed::default()),
            ..StoreStatus::default()
        })
    }

    async fn contents(&mut self, store: &mut StoreStream) -> Result<Contents, Fault> {
        let listing = async {
            // A range from the byte 0 to the byte 0 has all keys.
            let all =
                json!({"key": "AA==", "range_end": "AA==", "keys_only": true, "limit": FIRST_KEYS});
            let response = self
                .call("POST /v3/kv/range", &all.to_string(), store)
                .await?;
            let range: Option<Range> = serde_json::from_slice(&response.body).ok();
            let text = |record: Record| {
                let key = BASE64_STANDARD.decode(record.key).unwrap_or_default();
                String::from_utf8_lossy(&key).into_owned()
            };
            let range = range.filter(|_| response.status == 200);
            Ok::<_, Fault>(range.map(|range| range.kvs.into_iter().map(text).collect()))
        };
        Ok(Contents {
            first_keys: keys_if_listed(listing).await,
            ..Contents::default()
        })
    }

    fn ask(&mut self, operation: Operation<'_>, commands: &mut Vec<u8>) -> Result<(), Fault> {
        let is_write = !matches!(operation, Operation::Get { .. });
        let is_full = self.asked.len() == self.operations_max || self.body.len() > BODY_BYTES;
        // A transaction may write a key once.
        if is_full || is_write && self.written.contains(&*operation.key()) {
            self.end_transaction(commands);
        }
        if is_write {
            self.written.insert(operation.key().to_vec());
        }
        if !self.asked.is_empty() {
            self.body.push(',');
        }
        let key = BASE64_STANDARD.encode(&*operation.key());
        let (asked, written) = match operation {
            Operation::Update { .. } | Operation::List { .. } => return Err(untranslatable()),
            Operation::Get { .. } => {
                let text = write!(self.body, r#"{{"requestRange":{{"key":"{key}"}}}}"#);
                (OperationKind::Get, text)
            }
            Operation::Delete { .. } => {
                let text = write!(self.body, r#"{{"requestDeleteRange":{{"key":"{key}"}}}}"#);
                (OperationKind::Delete, text)
            }
            Operation::Put { value, .. } => {
                let value = BASE64_STANDARD.encode(value);
                let text = write!(
                    self.body,
                    r#"{{"requestPut":{{"key":"{key}","value":"{value}"}}}}"#
                );
                (OperationKind::Put, text)
            }
        };
        written.expect("a string takes all text");
        self.asked.push(asked);
        Ok(())
    }

    fn end_frame(&mut self, _is_last: bool, commands: &mut Vec<u8>) {
        self.end_transaction(commands);
    }

    fn awaits_reply(&self) -> bool {
        !self.due.is_empty() || self.given < self.answers.len()
    }

    fn reply<'a>(&'a mut self, received: &'a [u8]) -> Parsed<Reply<'a>> {
        let mut used = 0;
        if self.given == self.answers.len() {
            let Some((length, response)) = http::response(received)? else {
                return Ok(None);
            };
            let due = self.due.pop_front();
            let due = due.ok_or_else(|| Fault::foreign("etcd without a request", received))?;
            (self.answers, self.given, used) = (self.answered(&due, &response)?, 0, length);
        }
        let answer = match &self.answers[self.given] {
            Found::Value(value) => Answer::Value(value),
            Found::Other(answer) => *answer,
        };
        self.given += 1;
        Ok(Some((used, Reply::Answer(answer))))
    }

    fn take_refusal(&mut self) -> Option<String> {
        self.refusal.take()
    }
}

/// The answers to a transaction, one for each operation.
fn answers(asked: &[OperationKind], body: &[u8]) -> Result<Vec<Found>, Fault> {
    let foreign = || Fault::foreign("etcd", body);
    let Ok(Transaction {
        succeeded: true,
        responses,
    }) = serde_json::from_slice(body)
    else {
        return Err(foreign());
    };
    if responses.len() != asked.len() {
        return Err(foreign());
    }
    let answer = |(asked, response): (&OperationKind, Response)| {
        Some(match (asked, response) {
            (
                OperationKind::Get,
                Response {
                    response_range: Some(mut range),
                    ..
                },
            ) => match range.kvs.pop() {
                Some(record) => Found::Value(BASE64_STANDARD.decode(record.value).ok()?),
                None => Found::Other(Answer::Missing),
            },
            (
                OperationKind::Put,
                Response {
                    response_put: Some(_),
                    ..
                },
            ) => Found::Other(Answer::Stored),
            (
                OperationKind::Delete,
                Response {
                    response_delete_range: Some(range),
                    ..
                },
            ) => {
                let existed = range.deleted.is_some_and(|count| count != "0");
                Found::Other(Answer::Deleted { existed })
            }
            _ => return None,
        })
    };
    let answers: Option<Vec<Found>> = asked.iter().zip(responses).map(answer).collect();
    answers.ok_or_else(foreign)
}

/// The quota in the text of `/metrics`.
fn quota_bytes(metrics: &str) -> Option<f64> {
    let mut lines = metrics.lines();
    let value = lines.find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes "))?;
    value.parse().ok().filter(|bytes| *bytes > 0.0)
}
