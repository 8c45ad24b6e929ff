//! The messages of `RawBatch`. Most operations are gets of short keys, and most results are their values: these are read and
//! written here without memory of their own. Prost does the rest.

use batchkv_client::protocol::limits::OPERATIONS_PER_REQUEST_MAX;
use batchkv_client::{Batch, BatchError};
use prost::bytes::{Buf, BufMut};
use prost::encoding::{self, DecodeContext, WireType, encode_varint, encoded_len_varint};
use prost::{DecodeError, Message};

use super::generated::operation::Operation as Kind;
use super::generated::{Operation, OperationResult};
use super::updates::update_of;
use crate::fault::{Fault, FaultKind};

/// The fields of `RawBatchRequest` and `RawBatchResponse`.
const OPERATIONS: u32 = 1;
const RESULTS: u32 = 1;
const ERROR: u32 = 2;
/// The first byte of an encoded field 1 that has a length: of `results`, of a get's key, and of a result's value.
const FIRST_FIELD: u8 = 1 << 3 | WireType::LengthDelimited as u8;

/// A `RawBatchRequest`. Its operations are put into a batch as they are read.
#[derive(Debug, Default)]
pub(crate) struct BatchRequest {
    operations: Batch,
    count: usize,
    /// What is wrong with the first wrong operation.
    fault: Option<Fault>,
}

impl BatchRequest {
    /// All operations.
    ///
    /// # Errors
    /// When there are too many, or one is wrong.
    pub(super) fn into_operations(self) -> Result<Batch, Fault> {
        if self.count > OPERATIONS_PER_REQUEST_MAX {
            let text = format!(
                "a batch of {} operations: allowed are {OPERATIONS_PER_REQUEST_MAX}",
                self.count
            );
            return Err(Fault::new(FaultKind::Invalid, text));
        }
        self.fault.map_or(Ok(self.operations), Err)
    }

    fn add(&mut self, add: impl FnOnce(&mut Batch) -> Result<(), Fault>) {
        let index = self.count;
        self.count += 1;
        if self.fault.is_none()
            && index < OPERATIONS_PER_REQUEST_MAX
            && let Err(fault) = add(&mut self.operations)
        {
            let text = format!("operation {index}, counted from 0: {fault}");
            self.fault = Some(Fault::new(fault.kind, text));
        }
    }
}

fn add(batch: &mut Batch, operation: &Operation) -> Result<(), Fault> {
    let added: Result<_, BatchError> = match &operation.operation {
        Some(Kind::Get(key)) => batch.get(key),
        Some(Kind::Put(record)) => batch.put(&record.key, &record.value),
        Some(Kind::Delete(key)) => batch.delete(key),
        Some(Kind::Update(request)) => batch.update(&request.key, update_of(request)?),
        None => {
            let text = "it is neither a get, nor a put, nor a delete, nor an update";
            return Err(Fault::new(FaultKind::Invalid, text));
        }
    };
    Ok(added.map(drop)?)
}

/// The key, if `bytes` begin with the length of an `Operation` that is a get of up to 125 bytes and nothing else.
#[inline]
fn short_get(bytes: &[u8]) -> Option<&[u8]> {
    let [operation_bytes @ ..=127, FIRST_FIELD, key_bytes, rest @ ..] = bytes else {
        return None;
    };
    let key_bytes = usize::from(*key_bytes);
    let is_all = usize::from(*operation_bytes) == 2 + key_bytes;
    is_all.then(|| rest.get(..key_bytes)).flatten()
}

impl Message for BatchRequest {
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        if tag != OPERATIONS {
            return encoding::skip_field(wire_type, tag, buf, ctx);
        }
        if wire_type == WireType::LengthDelimited
            && let Some(key) = short_get(buf.chunk())
        {
            self.add(|batch| Ok(batch.get(key).map(drop)?));
            let read = 3 + key.len();
            buf.advance(read);
            return Ok(());
        }
        let mut operation = Operation::default();
        encoding::message::merge(wire_type, &mut operation, buf, ctx)?;
        self.add(|batch| add(batch, &operation));
        Ok(())
    }

    fn clear(&mut self) {
        *self = Self::default();
    }

    /// The gateway reads requests and writes none.
    fn encode_raw(&self, _: &mut impl BufMut) {}

    fn encoded_len(&self) -> usize {
        0
    }
}

/// A `RawBatchResponse`, which is encoded as it grows.
#[derive(Debug, Default)]
pub(crate) struct BatchResponse(Vec<u8>);

impl BatchResponse {
    /// Adds the result of a get that has read this value.
    #[inline]
    pub(super) fn add_value(&mut self, value: &[u8]) {
        let value_bytes = value.len() as u64;
        self.0.push(FIRST_FIELD);
        // An empty value is the default, which is not sent.
        if value.is_empty() {
            return self.0.push(0);
        }
        let result_bytes = 1 + encoded_len_varint(value_bytes) as u64 + value_bytes;
        encode_varint(result_bytes, &mut self.0);
        self.0.push(FIRST_FIELD);
        encode_varint(value_bytes, &mut self.0);
        self.0.extend_from_slice(value);
    }

    /// Adds any result.
    pub(super) fn add(&mut self, result: &OperationResult) {
        encoding::message::encode(RESULTS, result, &mut self.0);
    }

    /// Sets the reason for the first failure. Call it once, after the last result.
    pub(super) fn set_error(&mut self, error: String) {
        encoding::string::encode(ERROR, &error, &mut self.0);
    }
}

impl Message for BatchResponse {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        buf.put_slice(&self.0);
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    /// The gateway writes responses and reads none.
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        encoding::skip_field(wire_type, tag, buf, ctx)
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::super::generated::KeyValue;
    use super::*;

    /// The messages as prost has them.
    #[derive(Clone, PartialEq, Message)]
    struct Request {
        #[prost(message, repeated, tag = "1")]
        operations: Vec<Operation>,
        #[prost(uint32, tag = "9")]
        unknown: u32,
    }

    #[derive(Clone, PartialEq, Message)]
    struct Response {
        #[prost(message, repeated, tag = "1")]
        results: Vec<OperationResult>,
        #[prost(string, tag = "2")]
        error: String,
    }

    fn operation(kind: Kind) -> Operation {
        let operation = Some(kind);
        Operation { operation }
    }

    #[test]
    fn requests_are_read_as_prost_does_wherever_they_are_cut() {
        let mut batch = Batch::new();
        let mut request = Request {
            unknown: 7,
            ..Request::default()
        };
        for bytes in [1, 8, 124, 125, 126, 127, 128, 300] {
            let key = vec![b'k'; bytes];
            let record = KeyValue {
                key: key.clone().into(),
                value: key.clone().into(),
            };
            batch.get(&key).unwrap().put(&key, &key).unwrap();
            batch.delete(&key).unwrap();
            let kinds = [
                Kind::Get(key.clone().into()),
                Kind::Put(record),
                Kind::Delete(key.into()),
            ];
            request.operations.extend(kinds.map(operation));
        }
        let encoded = request.encode_to_vec();
        for cut in 0..encoded.len() {
            let (first, second) = encoded.split_at(cut);
            let read = BatchRequest::decode(first.chain(second)).unwrap();
            let read = read.into_operations().unwrap();
            assert_eq!(format!("{read:?}"), format!("{batch:?}"));
        }
        assert!(BatchRequest::decode(&encoded[..encoded.len() - 3]).is_err());
    }

    #[test]
    fn the_first_wrong_operation_is_named() {
        let get = |key: &'static [u8]| operation(Kind::Get(key.into()));
        let fault = |operations: Vec<Operation>| {
            let request = Request {
                operations,
                unknown: 0,
            };
            let read = BatchRequest::decode(&request.encode_to_vec()[..]).unwrap();
            read.into_operations().unwrap_err().to_string()
        };
        let empty = fault(vec![get(b"a"), get(b""), Operation::default()]);
        assert!(empty.starts_with("operation 1, counted from 0: a key of 0 bytes"));
        let none = fault(vec![Operation::default(), get(b"")]);
        assert!(none.starts_with("operation 0, counted from 0: it is neither"));
        let many = fault(vec![get(b"a"); OPERATIONS_PER_REQUEST_MAX + 1]);
        assert_eq!(many, "a batch of 65537 operations: allowed are 65536");
    }

    #[test]
    fn responses_are_written_as_prost_does() {
        let (mut response, mut written) = (Response::default(), BatchResponse::default());
        for bytes in [0, 1, 124, 125, 126, 127, 128, 16_380, 16_384, 1 << 20] {
            let value = vec![b'v'; bytes];
            written.add_value(&value);
            response.results.push(OperationResult {
                value: value.into(),
                ..OperationResult::default()
            });
        }
        let failed = OperationResult {
            code: 8,
            ..OperationResult::default()
        };
        written.add(&failed);
        response.results.push(failed);
        response.error = "full".to_owned();
        written.set_error(response.error.clone());
        assert!(written.encode_to_vec() == response.encode_to_vec());
    }
}
