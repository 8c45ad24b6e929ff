//! Keeps the passwords of URLs out of messages, however wrong the URL or its place on the command line is.

use std::ffi::OsString;
use std::ops::Range;

const MASK: &str = "***";

/// The command line with a mask for each login.
pub(crate) fn masked_words(typed: &[OsString]) -> Vec<OsString> {
    let mut words = typed.to_vec();
    for (index, login) in logins(typed) {
        let mut word = typed[index].to_string_lossy().into_owned();
        word.replace_range(login, MASK);
        words[index] = word.into();
    }
    words
}

/// `text` with a mask wherever it repeats a login of the command line.
pub(crate) fn masked_text(mut text: String, typed: &[OsString]) -> String {
    for (index, login) in logins(typed) {
        let word = typed[index].to_string_lossy();
        // A short login alone would also match other words.
        let (before, after) = (&word[..login.start], &word[login.end..]);
        let before = if before.ends_with("://") { "://" } else { "" };
        let after = if after.starts_with('@') { "@" } else { "" };
        let shown = format!("{before}{}{after}", &word[login]);
        text = text.replace(&shown, &format!("{before}{MASK}{after}"));
    }
    text
}

/// A line of a message with a mask for the login in it.
pub(crate) fn masked_line(line: &str) -> String {
    let masked = masked_words(&[line.into()]);
    masked[0].to_string_lossy().into_owned()
}

/// The index of each word that has a part of a login, and that part.
fn logins(typed: &[OsString]) -> Vec<(usize, Range<usize>)> {
    let words: Vec<_> = typed.iter().map(|word| word.to_string_lossy()).collect();
    let (mut found, mut index) = (Vec::new(), 0);
    while let Some(word) = words.get(index) {
        let login = login(word);
        let is_cut = login.as_ref().is_some_and(|it| it.end == word.len());
        found.extend(login.map(|login| (index, login)));
        index += 1;
        // The shell splits an unquoted password at its blanks.
        let rest = words[index..].iter().take_while(|it| !it.starts_with("--"));
        let last = { rest }.position(|word| word.contains('@'));
        for word in &words[index..index + last.filter(|_| is_cut).map_or(0, |last| last + 1)] {
            found.push((index, 0..word.rfind('@').unwrap_or(word.len())));
            index += 1;
        }
    }
    found.retain(|(_, login)| !login.is_empty());
    found
}

/// The part of a word that may have a password.
fn login(word: &str) -> Option<Range<usize>> {
    let flag = word.find('=').filter(|_| word.starts_with('-'));
    let flag = flag.map_or(0, |at| at + 1);
    let is_scheme = |at: &usize| !word[..*at].contains([':', '@']);
    let scheme = word.find("://").filter(is_scheme).map(|at| at + 3);
    let start = scheme.unwrap_or(flag);
    let rest = &word[start..];
    let is_port = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let lacks_host = |place: &str| {
        let after = place.rsplit(']').next().and_then(|it| it.split_once(':'));
        after.is_some_and(|(_, port)| !is_port(port) || place.starts_with(':'))
    };
    let mut places = rest.split('/').next().unwrap_or_default().split(',');
    let has_query = rest.contains('?') && rest.to_ascii_lowercase().contains("pass");
    match (scheme, rest.rfind('@')) {
        (Some(_), _) if has_query => Some(start..word.len()),
        (_, Some(at)) if scheme.is_some() || rest[..at].contains(':') => Some(start..start + at),
        (Some(_), None) if places.any(lacks_host) => Some(start..word.len()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_are_masked_and_nothing_else() {
        for (typed, shown) in [
            ("redis://me:p@s/s:w%,d@kv1:1/2", "redis://***@kv1:1/2"),
            ("--targt=rediss://:pw@kv1", "--targt=rediss://***@kv1"),
            ("--hosts=me:p://w@kv1", "--hosts=***@kv1"),
            ("redis:/:pw@kv1", "***@kv1"),
            ("redis://:my pass word@kv1 x", "redis://*** *** ***@kv1 x"),
            ("redis://me:pw --key a@b", "redis://*** --key a@b"),
            ("redis://kv1/0?password=pw", "redis://***"),
            ("redis://[::1]:1,kv2:2/0 a@b", "redis://[::1]:1,kv2:2/0 a@b"),
        ] {
            let words: Vec<OsString> = typed.split(' ').map(OsString::from).collect();
            assert_eq!(masked_words(&words).join(" ".as_ref()), shown);
        }
    }
}
