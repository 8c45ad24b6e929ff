//! The updates that the benchmark sends, and their answers. The relay translates no others, so its hello announces none.

use batchkv_protocol::limits::VALUE_BYTES_MAX;
use batchkv_protocol::record::{
    Change, Expiry, Meta, Returns, Update, UpdateAnswer, UpdateStatus, When,
};
use batchkv_protocol::{Answer, Refusal};

use crate::store::Fault;

#[derive(Debug, Clone, Copy)]
pub(crate) enum StoreUpdate<'a> {
    VersionedGet,
    /// Adds 1.
    Increment,
    Put {
        value: &'a [u8],
        ttl_millis: Option<u64>,
        /// The version that the record must have; 0 = it must be absent.
        version: Option<u64>,
    },
}

impl<'a> StoreUpdate<'a> {
    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, Fault> {
        let update = Update::decode(bytes)?;
        match (update.change, update.returns) {
            (Change::Set(value), Returns::Nothing) => Ok(Self::Put {
                value,
                ttl_millis: match update.expiry {
                    Expiry::Never => None,
                    Expiry::In(millis) => Some(millis),
                    _ => return Err(untranslatable()),
                },
                version: match update.when {
                    When::Always => None,
                    When::Version(version) => Some(version),
                    _ => return Err(untranslatable()),
                },
            }),
            _ if update == Update::increment(1) => Ok(Self::Increment),
            _ if update == Update::get() => Ok(Self::VersionedGet),
            _ => Err(untranslatable()),
        }
    }
}

pub(crate) fn untranslatable() -> Fault {
    Fault::new("the client cannot translate this operation for the store; use a batchkv server")
}

/// A buffer for the answer to an update. Answers have only the fields that the driver reads.
#[derive(Debug, Clone, Default)]
pub(crate) struct AnswerBuffer(Vec<u8>);

impl AnswerBuffer {
    /// The answer to a get that found this value and version.
    pub(crate) fn read(&mut self, found: Option<(&[u8], u64)>) -> Answer<'_> {
        let (value, version) = found.unzip();
        if value.is_some_and(|value| value.len() > VALUE_BYTES_MAX) {
            return Answer::Refused(Refusal::ValueTooLong);
        }
        self.encode(
            UpdateStatus::Unchanged,
            found.is_some(),
            version.unwrap_or(0),
            value,
        )
    }

    /// The answer to a put, or to an increment with its `sum`.
    pub(crate) fn stored(&mut self, sum: Option<&[u8]>) -> Answer<'_> {
        self.encode(UpdateStatus::Stored, true, 0, sum)
    }

    pub(crate) fn conflict(&mut self, existed: bool) -> Answer<'_> {
        self.encode(UpdateStatus::Unmet, existed, 0, None)
    }

    fn encode(
        &mut self,
        status: UpdateStatus,
        existed: bool,
        version: u64,
        value: Option<&[u8]>,
    ) -> Answer<'_> {
        let answer = UpdateAnswer {
            status,
            existed,
            meta: Meta {
                version,
                deadline: 0,
            },
            ttl_millis: 0,
            value_bytes: value.map_or(0, <[u8]>::len) as u32,
            value,
        };
        answer.to_answer(&mut self.0)
    }
}
