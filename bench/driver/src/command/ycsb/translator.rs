//! The state of a translation: the properties that are left, and the flags that the others have become.

use std::collections::BTreeMap;
use std::fmt::Display;

use batchkv_cli::value_parsers::count;

/// Our flags for what properties ask of the output, by the start of their keys.
const OUTPUT_FLAGS: [(&str, &str); 5] = [
    ("export", "--output"),
    ("hdrhistogram.", "--output"),
    ("measurement.raw", "--output"),
    ("measurement.output_file", "--output"),
    ("histogram.percentiles.export", "--output"),
];

pub(super) struct Translator {
    /// The properties that have had no effect so far.
    unused: BTreeMap<String, String>,
    /// The names of the typed flags.
    typed: Vec<String>,
    flags: Vec<String>,
    /// What this program does otherwise than YCSB would.
    notes: Vec<&'static str>,
}

impl Translator {
    pub(super) fn new(properties: BTreeMap<String, String>, typed: Vec<String>) -> Self {
        Self {
            unused: properties,
            typed,
            flags: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// The flags, and the notice.
    pub(super) fn finish(self) -> (Vec<String>, Option<String>) {
        let mut parts: Vec<String> = self.notes.iter().map(ToString::to_string).collect();
        if !self.unused.is_empty() {
            let keys: Vec<String> = self.unused.keys().map(|key| with_our_flag(key)).collect();
            parts.push(format!(
                "without effect, or replaced by a flag: {}",
                keys.join(", ")
            ));
        }
        let notice = (!parts.is_empty()).then(|| format!("properties: {}", parts.join("; ")));
        (self.flags, notice)
    }

    pub(super) fn note(&mut self, difference: &'static str) {
        self.notes.push(difference);
    }

    pub(super) fn unused(&self) -> impl Iterator<Item = (&String, &String)> {
        self.unused.iter()
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.unused.contains_key(key)
    }

    pub(super) fn is_typed(&self, flag: &str) -> bool {
        self.typed.iter().any(|name| name == flag)
    }

    /// Whether a flag was typed, or a property has become it.
    pub(super) fn has_flag(&self, flag: &str) -> bool {
        let start = format!("--{flag}=");
        self.is_typed(flag) || self.flags.iter().any(|word| word.starts_with(&start))
    }

    pub(super) fn set(&mut self, flag: &str, value: impl Display) {
        if !self.is_typed(flag) {
            self.flags.push(format!("--{flag}={value}"));
        }
    }

    /// Takes a typed flag for a property of another tool, and gives our own flag of that name `value`.
    pub(super) fn reinterpret(&mut self, flag: &str, value: usize, (key, typed): (&str, usize)) {
        self.typed.retain(|name| name != flag);
        self.set(flag, value);
        self.unused.insert(key.to_owned(), typed.to_string());
    }

    pub(super) fn set_unless_zero(
        &mut self,
        key: &str,
        flag: &str,
        max: u64,
    ) -> Result<(), String> {
        if !self.is_typed(flag)
            && let value @ 1.. = self.take(key, "0", count(0, max))?
        {
            self.set(flag, value);
        }
        Ok(())
    }

    /// Whether a property has a value. The launcher empties those that may be private.
    pub(super) fn has_value(&self, key: &str) -> bool {
        self.unused
            .get(key)
            .is_some_and(|value| !value.trim().is_empty())
    }

    /// The value of a property that has one, which is then marked as used.
    pub(super) fn take_value(&mut self, key: &str) -> Option<String> {
        if !self.has_value(key) {
            return None;
        }
        self.unused.remove(key).map(|value| value.trim().to_owned())
    }

    /// Parses a property, or its default, and marks it as used.
    pub(super) fn take<T>(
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

    pub(super) fn require(
        &mut self,
        key: &str,
        default: &str,
        allowed: &[&str],
        reason: &str,
    ) -> Result<(), String> {
        self.take(key, default, one_of(allowed, reason)).map(drop)
    }
}

fn with_our_flag(key: &str) -> String {
    let shown = key.escape_debug();
    match OUTPUT_FLAGS
        .iter()
        .find(|(start, _)| key.starts_with(start))
    {
        Some((_, flag)) => format!("{shown} (ours: {flag})"),
        None => shown.to_string(),
    }
}

pub(super) fn one_of<'a>(
    allowed: &[&'a str],
    reason: &str,
) -> impl Fn(&str) -> Result<&'a str, String> {
    move |text| {
        let found = allowed.iter().find(|it| it.eq_ignore_ascii_case(text));
        found
            .copied()
            .ok_or_else(|| format!("{reason}; allowed: {}", allowed.join(", ")))
    }
}

pub(super) fn refusal(key: &str, value: &str, allowed: &str) -> String {
    format!(
        "invalid value '{}' for the property '{}': {allowed}",
        value.escape_debug(),
        key.escape_debug()
    )
}
