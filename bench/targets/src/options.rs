//! The options that every store takes, apart from those of its protocol.

pub(crate) const SERIAL: &str = "serial";
pub(crate) const TEXT: &str = "text";
pub(crate) const MINIMAL: &str = "minimal";
/// The options by which a protocol joins operations into one command.
const JOINING: [&str; 2] = ["multi", "mget"];

/// The checked words of `--target-options`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    /// A connection has one command at a time.
    pub(crate) is_serial: bool,
    /// The driver writes only printable values.
    pub(crate) has_text_values: bool,
    /// The store gets no optional command.
    pub(crate) is_minimal: bool,
    /// The options of the store's protocol.
    pub(crate) of_protocol: Vec<String>,
}

impl Options {
    /// The end of the message about an unknown option.
    pub(crate) const ALLOWED: &str = "all stores have serial, text and minimal";

    pub(crate) fn new(words: &[String]) -> Self {
        let has = |option| words.iter().any(|word| word == option);
        let is_common = |word: &&String| [SERIAL, TEXT, MINIMAL].contains(&word.as_str());
        Self {
            is_serial: has(SERIAL),
            has_text_values: has(TEXT),
            is_minimal: has(MINIMAL),
            of_protocol: words
                .iter()
                .filter(|word| !is_common(word))
                .cloned()
                .collect(),
        }
    }

    /// The value of `--target-options` with these further options.
    pub(crate) fn with(&self, added: &[&str]) -> String {
        let common = [
            (SERIAL, self.is_serial),
            (TEXT, self.has_text_values),
            (MINIMAL, self.is_minimal),
        ];
        let is_set = |(option, is_given): &(&str, bool)| *is_given || added.contains(option);
        let common = common.into_iter().filter(is_set).map(|(option, _)| option);
        let all: Vec<&str> = self
            .of_protocol
            .iter()
            .map(String::as_str)
            .chain(common)
            .collect();
        all.join(",")
    }

    pub(crate) fn has_joining_option(&self) -> bool {
        self.effective()
            .iter()
            .any(|word| JOINING.contains(&word.as_str()))
    }

    /// The options of the protocol that take effect. One operation at a time leaves nothing to join.
    pub(crate) fn effective(&self) -> Vec<String> {
        let is_void = |word: &&String| self.is_serial && JOINING.contains(&word.as_str());
        let effective = self.of_protocol.iter().filter(|word| !is_void(word));
        effective.cloned().collect()
    }
}
