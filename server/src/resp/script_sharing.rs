//! Makes a script that one member has loaded known on all, because a client in Sentinel mode may change members at any time.
//!
//! A member that lacks a script asks the others for its source, and keeps it. So `SCRIPT FLUSH` must reach them, too.
//!
//! ```text
//! question := 1 | SHA-1 in 40 hexadecimal digits     answer: the source, or none
//!           | 2                                      flush; no answer
//! ```

use super::commands::{self, Job};
use super::scripts::Scripts;
use crate::executor::member_api::MemberApi;

const SOURCE: u8 = 1;
const FLUSH: u8 = 2;
const SHA_DIGITS: usize = 40;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Question {
    Source([u8; SHA_DIGITS]),
    Flush,
}

/// The questions that must precede `EVALSHA` or `SCRIPT`.
pub(super) fn questions(scripts: &Scripts, job: Job, arguments: &[&[u8]]) -> Vec<Question> {
    let named = match (job, arguments) {
        (Job::EvalSha, [_, ..]) => &arguments[..1],
        (Job::Script, [word, rest @ ..]) if word.eq_ignore_ascii_case(b"exists") => rest,
        (Job::Script, [word, rest @ ..])
            if word.eq_ignore_ascii_case(b"flush") && commands::are_flush_options(rest) =>
        {
            return vec![Question::Flush];
        }
        _ => &[],
    };
    let if_missing = |sha: &&[u8]| {
        let mut sha = <[u8; SHA_DIGITS]>::try_from(*sha).ok()?;
        sha.make_ascii_lowercase();
        scripts.get(&sha).is_none().then_some(Question::Source(sha))
    };
    named.iter().filter_map(if_missing).collect()
}

/// Loads the scripts that the other members have.
pub(super) async fn ask(member: &dyn MemberApi, scripts: &Scripts, questions: Vec<Question>) {
    for question in questions {
        let bytes = match question {
            Question::Source(sha) => [&[SOURCE][..], &sha].concat(),
            Question::Flush => {
                // Otherwise a flushed member could fetch a script from this one again.
                scripts.clear();
                vec![FLUSH]
            }
        };
        if let Some(source) = member.ask_members(bytes).await
            && scripts.load(&source).is_err()
        {
            // The compiler's error would quote the script.
            tracing::warn!(
                "another member's script does not compile here, so the client gets NOSCRIPT"
            );
        }
    }
}

/// Answers another member's question.
pub(super) fn answer(scripts: &Scripts, question: &[u8]) -> Option<Vec<u8>> {
    match question {
        [SOURCE, sha @ ..] => return Some(scripts.get(sha)?.source.clone()),
        [FLUSH] => scripts.clear(),
        _ => {}
    }
    None
}
