//! Converts YCSB's properties (`-P FILE`, `-p KEY=VALUE`) to flags. The defaults are those of its `CoreWorkload`.
//!
//! A property is honoured, or refused because it asks for a load that this program cannot generate, or named in the notice.
//! A typed flag replaces the properties that set the same thing, whatever their values.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Display;
use std::fs;

use batchkv_cli::text_file::decode_lossy;
use batchkv_cli::value_parsers::{count, number};
use batchkv_workload::sizes::VALUE_BYTES_MAX;
use batchkv_workload::spec::RECORDS_MAX;
use batchkv_workload::{Kind, Mix, Workload, scans};

use crate::command::args::{MEASURED_SECS_MAX, OPERATIONS_MAX, RATE_MAX, RunArgs, TASKS_MAX};
use crate::command::property_syntax;

/// The weight of each kind of operation, and its default.
const PROPORTIONS: [(Kind, &str, &str); 5] = [
    (Kind::Read, "readproportion", "0.95"),
    (Kind::Update, "updateproportion", "0.05"),
    (Kind::Insert, "insertproportion", "0"),
    (Kind::ReadModifyWrite, "readmodifywriteproportion", "0"),
    (Kind::Scan, "scanproportion", "0"),
];
const CORE_WORKLOADS: [&str; 2] = [
    "site.ycsb.workloads.CoreWorkload",
    "com.yahoo.ycsb.workloads.CoreWorkload",
];

/// What the properties of a command line come to.
#[derive(Debug, Default)]
pub(crate) struct Translation {
    /// To be appended to the command line.
    pub(crate) flags: Vec<String>,
    /// One line about what differs from YCSB. It has no values, since those of a database's binding may be passwords.
    pub(crate) notice: Option<String>,
}

/// Translates the properties of `args`, which were parsed from the words `typed`.
///
/// # Errors
/// When a file cannot be read, or a property is refused.
pub(crate) fn translate(args: &RunArgs, typed: &[OsString]) -> Result<Translation, String> {
    if args.properties.is_empty() && args.property.is_empty() {
        return Ok(Translation::default());
    }
    // The launcher asks whether this program takes a flag like the servers' `-partitions=8`, which clap reads as `-p`.
    let is_attached = |word: &&OsString| {
        args.property
            .iter()
            .any(|(key, value)| **word == *format!("-p{key}={value}"))
    };
    if let Some(word) = typed.iter().find(is_attached) {
        return Err(format!(
            "unexpected argument '{}'; a property is -p KEY=VALUE, with a space",
            word.display()
        ));
    }
    let mut unused = BTreeMap::new();
    for path in &args.properties {
        let text = fs::read(path).map_err(|error| error.to_string());
        let pairs = text.and_then(|bytes| property_syntax::parse(&decode_lossy(&bytes)));
        unused.extend(pairs.map_err(|fault| format!("-P {}: {fault}", path.display()))?);
    }
    unused.extend(args.property.iter().cloned());
    let name = |word: &OsString| {
        let flag = word.to_str()?.strip_prefix('-')?.trim_start_matches('-');
        Some(flag.split('=').next()?.replace("numClients", "tasks"))
    };
    let typed = typed.iter().filter_map(name).collect();
    let translator = Translator {
        unused,
        typed,
        flags: Vec::new(),
        writes_one_field: false,
    };
    translator.translate(args)
}

struct Translator {
    /// The properties that have had no effect so far.
    unused: BTreeMap<String, String>,
    /// The names of the typed flags.
    typed: Vec<String>,
    flags: Vec<String>,
    /// Whether YCSB would write a part of a record.
    writes_one_field: bool,
}

impl Translator {
    fn translate(mut self, args: &RunArgs) -> Result<Translation, String> {
        self.require(
            "workload",
            CORE_WORKLOADS[0],
            &CORE_WORKLOADS,
            "only the core workload is built in",
        )?;
        self.require(
            "dotransactions",
            "true",
            &["true"],
            "each run loads the records and then measures",
        )?;
        self.records(args.records)?;
        let mix = match self.is_typed("mix") || self.is_typed("workload") {
            true => args.mix.unwrap_or_else(|| args.workload.mix()),
            false => self.mix()?,
        };
        if !self.is_typed("chooser") && !self.is_typed("workload") {
            self.chooser()?;
        }
        if !self.is_typed("keys") {
            let reason =
                "keys are `user` and the hash of the record's number, unless you give --keys";
            self.require("insertorder", "hashed", &["hashed"], reason)?;
            self.require("zeropadding", "1", &["1", "0"], reason)?;
            self.set("keys", "user");
        }
        if !self.is_typed("value-bytes") {
            self.fields(&mix)?;
        }
        self.length()?;
        self.pacing()?;
        Ok(Translation {
            notice: self.notice(),
            flags: self.flags,
        })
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
        if let Some((key, value)) = self.unused.iter().find(is_other_kind) {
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
            Some(workload) => self.flags.push(format!("--workload={workload}")),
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
        self.writes_one_field = writes_all == "false" && fields > 1 && updates > 0.0;
        Ok(())
    }

    /// For YCSB a count or a time of 0 is no limit.
    fn length(&mut self) -> Result<(), String> {
        if !self.is_typed("secs") {
            self.set_unless_zero("maxexecutiontime", "secs", MEASURED_SECS_MAX)?;
            self.set_unless_zero("operationcount", "operations", OPERATIONS_MAX)?;
        }
        self.set("warmup-secs", 0);
        Ok(())
    }

    /// A thread of YCSB has one operation in flight.
    fn pacing(&mut self) -> Result<(), String> {
        if !self.is_typed("in-flight") && self.unused.contains_key("threadcount") {
            let threads = self.take("threadcount", "1", count(1, TASKS_MAX))?;
            self.set("in-flight", threads);
            self.set("tasks", threads);
        }
        self.set_unless_zero("target", "rate", RATE_MAX as u64)
    }

    fn notice(&self) -> Option<String> {
        let keys: Vec<String> = self
            .unused
            .keys()
            .map(|key| key.escape_debug().to_string())
            .collect();
        let unused = (!keys.is_empty())
            .then(|| format!("without effect, or replaced by a flag: {}", keys.join(", ")));
        let whole = "an update writes the whole record, not one field as with writeallfields=false";
        let whole = self.writes_one_field.then(|| whole.to_owned());
        let parts: Vec<String> = whole.into_iter().chain(unused).collect();
        (!parts.is_empty()).then(|| format!("properties: {}", parts.join("; ")))
    }

    fn is_typed(&self, flag: &str) -> bool {
        self.typed.iter().any(|name| name == flag)
    }

    fn set(&mut self, flag: &str, value: impl Display) {
        if !self.is_typed(flag) {
            self.flags.push(format!("--{flag}={value}"));
        }
    }

    fn set_unless_zero(&mut self, key: &str, flag: &str, max: u64) -> Result<(), String> {
        if !self.is_typed(flag)
            && let value @ 1.. = self.take(key, "0", count(0, max))?
        {
            self.set(flag, value);
        }
        Ok(())
    }

    /// Parses a property, or its default, and marks it as used.
    fn take<T>(
        &mut self,
        key: &str,
        default: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T, String> {
        match self.unused.remove(key) {
            Some(value) => parse(value.trim()).map_err(|allowed| refusal(key, &value, &allowed)),
            None => parse(default).map_err(|allowed| {
                refusal(
                    key,
                    default,
                    &format!("that is YCSB's default, but {allowed}"),
                )
            }),
        }
    }

    fn require(
        &mut self,
        key: &str,
        default: &str,
        allowed: &[&str],
        reason: &str,
    ) -> Result<(), String> {
        self.take(key, default, one_of(allowed, reason)).map(drop)
    }
}

fn one_of<'a>(allowed: &[&'a str], reason: &str) -> impl Fn(&str) -> Result<&'a str, String> {
    move |text| {
        let found = allowed.iter().find(|it| it.eq_ignore_ascii_case(text));
        found
            .copied()
            .ok_or_else(|| format!("{reason}; allowed: {}", allowed.join(", ")))
    }
}

fn refusal(key: &str, value: &str, allowed: &str) -> String {
    format!(
        "invalid value '{}' for the property '{}': {allowed}",
        value.escape_debug(),
        key.escape_debug()
    )
}

#[cfg(test)]
mod tests {
    use batchkv_cli::parse_with_config;

    use super::*;
    use crate::command::args::Args;

    /// Words with `=` are properties.
    fn translated(line: &str) -> Result<Translation, String> {
        let word = |word: &str| {
            if word.contains('=') {
                format!("--property={word}")
            } else {
                word.into()
            }
        };
        let typed: Vec<OsString> = ["x"]
            .into_iter()
            .chain(line.split(' '))
            .map(|it| word(it).into())
            .collect();
        translate(&parse_with_config::<Args>(&typed).unwrap().run, &typed)
    }

    #[test]
    fn properties_become_flags() {
        for (line, flags) in [
            (
                "recordcount=5 recordcount=7",
                "--records=7 --workload=YCSB-B --chooser=uniform --keys=user --value-bytes=1000",
            ),
            (
                "readproportion=3 updateproportion=1",
                "--mix=read=0.75,update=0.25",
            ),
            ("requestdistribution=zipfian", "--chooser=ycsb"),
            (
                "requestdistribution=hotspot hotspotopnfraction=0.9",
                "--chooser=hotspot:0.2:0.9",
            ),
            (
                "fieldcount=1 fieldlengthdistribution=uniform",
                "--value-bytes=1..100",
            ),
            (
                "operationcount=9 maxexecutiontime=2",
                "--secs=2 --operations=9 --warmup-secs=0",
            ),
            (
                "threadcount=4 target=50",
                "--in-flight=4 --tasks=4 --rate=50",
            ),
        ] {
            let found = translated(line).unwrap().flags.join(" ");
            assert!(found.contains(flags), "{line}: {found}");
        }
    }

    #[test]
    fn another_load_is_refused_by_name() {
        let lines = "workload=x.RestWorkload dotransactions=false recordcount=0 insertstart=5 insertcount=5 insertorder=ordered \
                     zeropadding=20 readproportion=-1 deleteproportion=0.1 requestdistribution=sequential fieldlength=200000 \
                     fieldlengthdistribution=uniform readallfields=false operationcount=many threadcount=0";
        for line in lines.split(' ') {
            let (key, value) = line.split_once('=').unwrap();
            let error = translated(line).unwrap_err();
            assert!(
                error.contains(&format!("'{value}' for the property '{key}'")),
                "{error}"
            );
        }
        assert!(
            translated("scanproportion=1")
                .unwrap_err()
                .contains("maxscanlength")
        );
        assert!(
            translated("readproportion=0 updateproportion=0")
                .unwrap_err()
                .contains("add up to 0")
        );
    }

    #[test]
    fn a_flag_that_begins_with_p_is_no_property() {
        let typed = ["x", "-partitions=8"].map(OsString::from);
        let args = parse_with_config::<Args>(&typed).unwrap();
        assert!(
            translate(&args.run, &typed)
                .unwrap_err()
                .contains("unexpected argument")
        );
    }

    #[test]
    fn typed_flags_win_and_the_notice_names_the_rest_without_values() {
        let line = "--secs 3 -chooser zipf operationcount=9 requestdistribution=sequential db.passwd=secret writeallfields=true";
        let Translation { flags, notice } = translated(line).unwrap();
        let flags = flags.join(" ");
        assert!(
            !flags.contains("--operations") && !flags.contains("--chooser"),
            "{flags}"
        );
        let expected = "properties: without effect, or replaced by a flag: db.passwd, operationcount, requestdistribution";
        assert_eq!(notice.unwrap(), expected);
    }
}
