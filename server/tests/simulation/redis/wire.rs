//! A client's side of RESP2, for text.

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reply {
    Nil,
    Integer(i64),
    /// A status or a value.
    Text(String),
    Error(String),
    Array(Vec<Reply>),
}

pub(crate) fn command(words: &[impl AsRef<str>]) -> String {
    let bulk = |word: &str| format!("${}\r\n{word}\r\n", word.len());
    let arguments: String = words.iter().map(|word| bulk(word.as_ref())).collect();
    format!("*{}\r\n{arguments}", words.len())
}

/// A command whose words have no spaces.
pub(crate) fn line(text: &str) -> String {
    command(&text.split(' ').collect::<Vec<_>>())
}

/// No value may have a line break.
pub(crate) fn replies(bytes: &[u8]) -> Vec<Reply> {
    let mut lines = str::from_utf8(bytes).unwrap().lines();
    std::iter::from_fn(|| reply(&mut lines)).collect()
}

fn reply(lines: &mut std::str::Lines<'_>) -> Option<Reply> {
    Some(match lines.next()?.split_at(1) {
        ("$" | "*", "-1") => Reply::Nil,
        (":", number) => Reply::Integer(number.parse().unwrap()),
        ("+", text) => Reply::Text(text.to_owned()),
        ("-", text) => Reply::Error(text.to_owned()),
        ("$", _) => Reply::Text(lines.next().unwrap().to_owned()),
        ("*", count) => {
            let items = 0..count.parse::<usize>().unwrap();
            Reply::Array(items.map(|_| reply(lines).unwrap()).collect())
        }
        other => panic!("no reply: {other:?}"),
    })
}
