//! The parameters of a URL. They have the names of the command line's flags.

use std::collections::BTreeMap;
use std::time::Duration;

use batchkv_cli::value_parsers::{count, seconds};
use batchkv_client::protocol::limits::DEADLINE_MILLIS_MAX;
use batchkv_client::{Expiry, Returns};
use hyper::Uri;

use super::percent;
use crate::fault::{Fault, FaultKind};

const TTL_MAX: Duration = Duration::from_secs(10_000_000_000);

/// The decoded value of each parameter.
pub(super) struct Query<'a>(BTreeMap<&'a str, Vec<u8>>);

impl<'a> Query<'a> {
    /// Refuses parameters that are repeated or not `allowed`.
    pub(super) fn new(uri: &'a Uri, allowed: &[&str]) -> Result<Self, Fault> {
        let mut parameters = BTreeMap::new();
        for pair in uri.query().into_iter().flat_map(|query| query.split('&')) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if !allowed.contains(&name) {
                return Err(invalid(format!(
                    "this request has no parameter {name:?}: allowed are {allowed:?}; a question mark in a key must be written as %3F"
                )));
            }
            let value = percent::decoded(&value.replace('+', " "))?;
            if parameters.insert(name, value).is_some() {
                return Err(invalid(format!(
                    "the parameter {name} is repeated: send it once"
                )));
            }
        }
        Ok(Self(parameters))
    }

    /// Empty if the parameter is absent.
    pub(super) fn bytes(&self, name: &str) -> &[u8] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// The error of `parse` says which values are allowed.
    pub(super) fn parsed<T>(
        &self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, Fault> {
        let parsed = self.0.get(name).map(|value| {
            let text = String::from_utf8_lossy(value);
            parse(&text).map_err(|allowed| invalid(format!("{name} is {text:?}: {allowed}")))
        });
        parsed.transpose()
    }

    pub(super) fn has_switch(&self, name: &str) -> Result<bool, Fault> {
        let found = self.parsed(name, |text| match text {
            "" | "true" => Ok(()),
            _ => Err("send this parameter without a value".to_owned()),
        });
        Ok(found?.is_some())
    }

    pub(super) fn amount(&self) -> Result<Option<i64>, Fault> {
        let allowed = |_| {
            format!(
                "allowed are whole numbers from {} to {}",
                i64::MIN,
                i64::MAX
            )
        };
        self.parsed("incr", |text| text.parse().map_err(allowed))
    }

    pub(super) fn expiry(&self) -> Result<Option<Expiry>, Fault> {
        let ttl = self.parsed("ttl", seconds(Duration::from_millis(1), TTL_MAX))?;
        let deadline = self.parsed("expire-at", count(1, DEADLINE_MILLIS_MAX))?;
        let (keeps, removes) = (self.has_switch("keep-ttl")?, self.has_switch("no-ttl")?);
        Ok(match (ttl.map(Expiry::after), deadline, keeps, removes) {
            (ttl, None, false, false) => ttl,
            (Some(Expiry::In(millis)), None, true, false) => Some(Expiry::KeepOrIn(millis)),
            (None, Some(millis), false, false) => Some(Expiry::At(millis)),
            (None, None, true, false) => Some(Expiry::Keep),
            (None, None, false, true) => Some(Expiry::Never),
            _ => {
                let text = "the expiry times conflict: send one of ttl, expire-at, keep-ttl and no-ttl, or ttl with keep-ttl";
                return Err(invalid(text.to_owned()));
            }
        })
    }

    pub(super) fn returns(&self) -> Result<Option<Returns>, Fault> {
        self.parsed("return", |text| match text {
            "old" => Ok(Returns::Old),
            "new" => Ok(Returns::New),
            _ => Err("allowed are old and new".to_owned()),
        })
    }
}

fn invalid(text: String) -> Fault {
    Fault::new(FaultKind::Invalid, text)
}
