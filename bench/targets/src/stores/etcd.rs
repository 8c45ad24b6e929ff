//! etcd's transactions as JSON over HTTP: <https://etcd.io/docs/v3.4/dev-guide/api_grpc_gateway/>. The operations of a frame
//! share transactions.

use std::collections::{HashSet, VecDeque};
use std::fmt::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use batchkv_protocol::{Answer, Counters, Operation};
use serde::Deserialize;
use serde_json::Value;

use crate::endpoint::Endpoint;
use crate::store::{Fault, Parsed, Reply, StoreProtocol, StoreStatus, StoreStream, line, number};

const NAME: &str = "etcd";
/// No response to a transaction is longer.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;
/// The default of `--max-txn-ops`.
const OPERATIONS_DEFAULT: usize = 128;
/// A transaction is sent at this length. `--max-request-bytes` allows 1.5 MiB by default, without base64.
const BODY_BYTES: usize = 1 << 20;

/// See the module.
#[derive(Debug, Clone)]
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
        post("/v3/kv/txn", &body, commands);
        self.body.clear();
        self.written.clear();
        self.due.push_back(std::mem::take(&mut self.asked));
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
            body: String::new(),
            written: HashSet::new(),
            asked: Vec::new(),
            due: VecDeque::new(),
            answers: Vec::new(),
            given: 0,
        })
    }

    async fn open(&mut self, _: &Endpoint, store: &mut StoreStream) -> Result<(), Fault> {
        match maintenance_status(store).await?["leader"].as_str() {
            None | Some("0") => Err(Fault::new("it has no leader")),
            Some(_) => Ok(()),
        }
    }

    async fn status(&mut self, store: &mut StoreStream) -> Result<StoreStatus, Fault> {
        let told = maintenance_status(store).await?;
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
            ..StoreStatus::default()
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

    fn reply<'a>(&'a mut self, received: &'a [u8]) -> Parsed<Reply<'a>> {
        let mut used = 0;
        if self.given == self.answers.len() {
            let Some(due) = self.due.front() else {
                return match received {
                    [] => Ok(None),
                    _ => Err(Fault::foreign("etcd without a request", received)),
                };
            };
            let Some((length, body)) = response(received)? else {
                return Ok(None);
            };
            (self.answers, self.given, used) = (answers(due, &body)?, 0, length);
            self.due.pop_front();
        }
        let answer = match &self.answers[self.given] {
            Found::Value(value) => Answer::Value(value),
            Found::Other(answer) => *answer,
        };
        self.given += 1;
        Ok(Some((used, Reply::Answer(answer))))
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

async fn maintenance_status(store: &mut StoreStream) -> Result<Value, Fault> {
    let mut request = Vec::new();
    post("/v3/maintenance/status", "{}", &mut request);
    let body = store.ask(&request, response).await?;
    let status: Option<Value> = serde_json::from_slice(&body).ok();
    let status = status.filter(|status| status["header"].is_object());
    status.ok_or_else(|| Fault::foreign(NAME, &body))
}

fn post(path: &str, body: &str, out: &mut Vec<u8>) {
    let length = body.len();
    let head = format!("POST {path} HTTP/1.1\r\nHost: etcd\r\nContent-Length: {length}\r\n\r\n");
    out.extend_from_slice(head.as_bytes());
    out.extend_from_slice(body.as_bytes());
}

/// The body of the first response in `received`, sent as a whole or in chunks, and the response's length; `None` if it is
/// incomplete.
fn response(received: &[u8]) -> Parsed<Vec<u8>> {
    let foreign = || Fault::foreign(NAME, received);
    let (mut at, mut length, mut is_chunked) = (0, None, false);
    loop {
        let Some((header, used)) = line(&received[at..])? else {
            return Ok(None);
        };
        let header = String::from_utf8_lossy(header).to_ascii_lowercase();
        if at == 0 && !header.starts_with("http/1.1 200") {
            return Err(match header.as_bytes().get(9) {
                // It has no leader, or a new one.
                Some(b'5') => Fault::lost(format!("it refuses: {header}")),
                _ => foreign(),
            });
        }
        at += used;
        if header.is_empty() {
            break;
        }
        if let Some(value) = header.strip_prefix("content-length:") {
            length = number(value.trim().as_bytes()).filter(|length| *length <= RESPONSE_BYTES_MAX);
        }
        is_chunked |= header.starts_with("transfer-encoding:") && header.ends_with("chunked");
    }
    if !is_chunked {
        let end = at + length.ok_or_else(foreign)? as usize;
        return Ok(received.get(at..end).map(|body| (end, body.to_vec())));
    }
    let mut body = Vec::new();
    loop {
        let Some((digits, used)) = line(&received[at..])? else {
            return Ok(None);
        };
        let digits = std::str::from_utf8(digits).map_err(|_| foreign())?;
        let count = u64::from_str_radix(digits, 16).ok();
        let count = count.filter(|count| *count <= RESPONSE_BYTES_MAX);
        let count = count.ok_or_else(foreign)? as usize;
        at += used;
        let Some(chunk) = received.get(at..at + count + 2) else {
            return Ok(None);
        };
        body.extend_from_slice(&chunk[..count]);
        at += count + 2;
        if count == 0 {
            return Ok(Some((at, body)));
        }
    }
}
