//! The properties of YCSB's `CoreWorkload` and of its client, with their defaults. go-ycsb has the same ones, and a few more.

use std::thread;

use batchkv_cli::value_parsers::{count, number};
use batchkv_protocol::limits::OPERATIONS_PER_REQUEST_MAX;
use batchkv_workload::sizes::VALUE_BYTES_MAX;
use batchkv_workload::spec::RECORDS_MAX;
use batchkv_workload::{KeyPrefix, Kind, Mix, Workload, scans};

use super::translator::{Translator, one_of, refusal};
use crate::command::args::{
    MEASURED_SECS_MAX, OPERATIONS_MAX, RATE_MAX, RunArgs, TASKS_MAX, WARMUP_SECS_MAX,
};

/// The weight of each kind of operation, and its default.
const PROPORTIONS: [(Kind, &str, &str); 6] = [
    (Kind::Read, "readproportion", "0.95"),
    (Kind::Update, "updateproportion", "0.05"),
    (Kind::Insert, "insertproportion", "0"),
    (Kind::ReadModifyWrite, "readmodifywriteproportion", "0"),
    (Kind::Scan, "scanproportion", "0"),
    (Kind::Delete, "deleteproportion", "0"),
];
/// The names of theta in the forks of YCSB.
const THETAS: [&str; 5] = [
    "zipfian_const",
    "zipfianconst",
    "zipfianconstant",
    "zipfian_constant",
    "zipfian.constant",
];
const CORE_WORKLOADS: [&str; 3] = [
    "site.ycsb.workloads.CoreWorkload",
    "com.yahoo.ycsb.workloads.CoreWorkload",
    CORE_OF_GO,
];
const CORE_OF_GO: &str = "core";
const DEFAULT_TABLE: &str = "usertable";

impl Translator {
    /// Translates the properties that define the load.
    pub(super) fn core_workload(&mut self, args: &RunArgs) -> Result<(), String> {
        let known = one_of(&CORE_WORKLOADS, "only the core workload is built in");
        let is_of_go = self.take("workload", CORE_WORKLOADS[0], known)? == CORE_OF_GO;
        if is_of_go
            && self.is_typed("threads")
            && !self.is_typed("in-flight")
            && let Some(threads) = args.threads
        {
            let cores = thread::available_parallelism().map_or(1, usize::from);
            self.reinterpret("threads", threads.min(cores), ("threadcount", threads));
        }
        self.require(
            "dotransactions",
            "true",
            &["true"],
            "each run loads the records and then measures, and --no-load makes a later run use them",
        )?;
        self.records(args.records)?;
        let mix = match self.is_typed("mix") || self.is_typed("workload") {
            true => args.mix.unwrap_or_else(|| args.workload.mix()),
            false => self.mix()?,
        };
        if !self.is_typed("chooser") && !self.is_typed("workload") {
            self.chooser()?;
        }
        if !self.is_typed("theta")
            && let Some(key) = THETAS.into_iter().find(|key| self.has(key))
        {
            let theta = self.take(key, "", number(0.0, f64::MAX))?;
            self.set("theta", theta);
        }
        if !self.is_typed("keys") {
            let reason =
                "keys are `user` and the hash of the record's number, unless you give --keys";
            self.require("insertorder", "hashed", &["hashed"], reason)?;
            self.require("zeropadding", "1", &["1", "0"], reason)?;
            self.set("keys", "user");
        }
        if !self.is_typed("key-prefix") {
            self.key_prefix()?;
        }
        if !self.is_typed("value-bytes") {
            self.fields(&mix)?;
        }
        self.length()?;
        self.pacing()
    }

    fn records(&mut self, mut records: u64) -> Result<(), String> {
        if !self.is_typed("records") {
            records = self.take("recordcount", &records.to_string(), count(1, RECORDS_MAX))?;
            self.set("records", records);
        }
        let (all, reason) = (
            records.to_string(),
            "the clients of a run divide all records among themselves",
        );
        self.require("insertstart", "0", &["0"], reason)?;
        self.require("insertcount", &all, &[&all], reason)
    }

    fn mix(&mut self) -> Result<Mix, String> {
        let mut weights = [0.0; Kind::ALL.len()];
        for (kind, key, default) in PROPORTIONS {
            weights[kind as usize] = self.take(key, default, number(0.0, f64::MAX))?;
        }
        // Forks of YCSB have more kinds of operations.
        let is_other_kind = |(key, value): &(&String, &String)| {
            key.ends_with("proportion") && value.trim().parse() != Ok(0.0)
        };
        if let Some((key, value)) = self.unused().find(is_other_kind) {
            return Err(refusal(
                key,
                value,
                "the core workload has no such operation; allowed is 0, or give --mix",
            ));
        }
        let sum: f64 = weights.iter().sum();
        let mix = Mix::new(weights.map(|weight| weight / sum));
        let mix = mix.map_err(|_| {
            format!(
                "readproportion and the other proportions add up to {sum}; allowed is a sum above 0"
            )
        })?;
        if mix.share(Kind::Scan) > 0.0 {
            let longest = scans::RECORDS_MAX.to_string();
            let reason = format!("scans ask for 1 to {longest} records, evenly");
            self.require("minscanlength", "1", &["1"], &reason)?;
            self.require("maxscanlength", "1000", &[&longest], &reason)?;
            self.require("scanlengthdistribution", "uniform", &["uniform"], &reason)?;
        }
        let named = [
            Workload::A,
            Workload::B,
            Workload::C,
            Workload::D,
            Workload::E,
            Workload::F,
        ];
        match named.into_iter().find(|workload| workload.mix() == mix) {
            Some(workload) => self.set("workload", workload),
            None => self.set("mix", mix),
        }
        Ok(mix)
    }

    fn chooser(&mut self) -> Result<(), String> {
        let known = ["uniform", "zipfian", "latest", "hotspot"];
        let name = self.take(
            "requestdistribution",
            "uniform",
            one_of(&known, "there is no such key chooser"),
        )?;
        if matches!(name, "uniform" | "hotspot") && THETAS.into_iter().any(|key| self.has(key)) {
            self.note(
                "the Zipfian constant takes effect only with requestdistribution=zipfian or latest",
            );
        }
        let chooser = match name {
            "zipfian" => "ycsb".into(),
            "hotspot" => {
                let records = self.take("hotspotdatafraction", "0.2", number(1e-12, 1.0))?;
                let operations = self.take("hotspotopnfraction", "0.8", number(0.0, 1.0))?;
                format!("hotspot:{records}:{operations}")
            }
            same => same.into(),
        };
        self.set("chooser", chooser);
        Ok(())
    }

    /// Stores without tables keep them apart by the start of their keys.
    fn key_prefix(&mut self) -> Result<(), String> {
        let reason = "keys begin with `user`, and --key-prefix puts a text before that";
        self.require("keyprefix", "user", &["user"], reason)?;
        let prefix = self.take("table", DEFAULT_TABLE, |table| {
            let prefix = format!("{table}:").parse::<KeyPrefix>();
            let prefix = prefix.map_err(|error| error.to_string())?;
            Ok((table != DEFAULT_TABLE).then_some(prefix))
        })?;
        if let Some(prefix) = prefix {
            self.set("key-prefix", prefix.as_str());
        }
        Ok(())
    }

    /// A record is one value, as long as all its fields together.
    fn fields(&mut self, mix: &Mix) -> Result<(), String> {
        let fields = self.take("fieldcount", "10", count(1, VALUE_BYTES_MAX))?;
        let bytes = self.take("fieldlength", "100", |text| {
            let limit = |fault| {
                format!("{fault}, since {fields} fields share at most {VALUE_BYTES_MAX} bytes")
            };
            count(1, VALUE_BYTES_MAX / fields)(text).map_err(limit)
        })?;
        let laws = if fields == 1 {
            &["constant", "uniform"][..]
        } else {
            &["constant"]
        };
        let reason = "uniform needs fieldcount=1, and --value-bytes sets other lengths";
        let lengths =
            match self.take("fieldlengthdistribution", "constant", one_of(laws, reason))? {
                "uniform" => format!(
                    "{}..{bytes}",
                    self.take("minfieldlength", "1", count(1, bytes))?
                ),
                _ => (fields * bytes).to_string(),
            };
        self.set("value-bytes", lengths);
        let either = ["true", "false"];
        let reads = if fields == 1 {
            &either[..]
        } else {
            &either[..1]
        };
        self.require(
            "readallfields",
            "true",
            reads,
            "a read returns the whole record",
        )?;
        let writes_all = self.take("writeallfields", "false", one_of(&either, "it is a switch"))?;
        let updates = mix.share(Kind::Update) + mix.share(Kind::ReadModifyWrite);
        if writes_all == "false" && fields > 1 && updates > 0.0 {
            self.note(
                "an update writes the whole record, not one field as with writeallfields=false",
            );
        }
        Ok(())
    }

    /// For YCSB a count or a time of 0 is no limit.
    fn length(&mut self) -> Result<(), String> {
        if !self.is_typed("secs") {
            self.set_unless_zero("maxexecutiontime", "secs", MEASURED_SECS_MAX)?;
            self.set_unless_zero("operationcount", "operations", OPERATIONS_MAX)?;
        }
        if !self.is_typed("warmup-secs") {
            let secs = self.take("warmuptime", "0", count(0, WARMUP_SECS_MAX))?;
            self.set("warmup-secs", secs);
        }
        Ok(())
    }

    /// A thread of YCSB has one operation in flight, and one of go-ycsb has a batch.
    fn pacing(&mut self) -> Result<(), String> {
        let mut batch_size = 1;
        if !self.is_typed("batch-size") && self.has("batch.size") {
            batch_size = self.take("batch.size", "1", count(1, OPERATIONS_PER_REQUEST_MAX))?;
        }
        if batch_size > 1 {
            self.set("batch-size", batch_size);
        }
        if !self.is_typed("in-flight") && self.has("threadcount") {
            let threads = self.take("threadcount", "1", count(1, TASKS_MAX))?;
            let operations = (threads as usize).saturating_mul(batch_size);
            self.set("in-flight", operations);
            self.set("tasks", threads);
        } else if !self.is_typed("in-flight") && self.is_typed("threads") {
            self.note("--threads counts worker threads; YCSB's threads with one operation each are -p threadcount=N");
        }
        self.set_unless_zero("target", "rate", RATE_MAX as u64)
    }
}
