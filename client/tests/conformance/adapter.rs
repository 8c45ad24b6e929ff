//! Lets `tests/test_conformance.py` call the library: `conformance_adapter HOST,... [CA TOKEN_FILE]`.
//!
//! ```text
//! request   := "batch" { ";" operation } | "singly" { ";" operation } | "keys;" prefix cursor count       one per line
//! operation := "plain" | "update", verb key value when number expiry number returns
//! answer    := "error" text | status version ttl value | "keys" cursor { key }                            one per operation
//! ```
//!
//! Spaces separate the words. Bytes are hexadecimal, and `-` is none.

#![allow(clippy::print_stdout, clippy::unwrap_used)] // a part of a test

use batchkv_client::{
    Batch, Client, CredentialFiles, Credentials, Expiry, OperationError, Outcome, Returns, Update,
    UpdateOutcome, UpdateStatus, When,
};

// The workers keep the connections alive while the main thread waits for input.
#[tokio::main(worker_threads = 2)]
async fn main() {
    let mut args = std::env::args().skip(1);
    let hosts = args.next().unwrap();
    let files = CredentialFiles {
        ca: args.next().map(Into::into),
        token: args.next().map(Into::into),
        certificate: None,
        key: None,
    };
    let builder = Client::builder().credentials(Credentials::load(&files).unwrap());
    let hosts: Vec<_> = hosts.split(',').collect();
    let client = builder.connect(&hosts).await.unwrap();
    for line in std::io::stdin().lines().map(Result::unwrap) {
        match line.split_once(';').unwrap() {
            ("keys", words) => answer(keys(&client, words).await),
            ("batch", operations) => batch(&client, operations).await,
            (_, operations) => {
                let spawn = |words: &str| tokio::spawn(single(client.clone(), words.to_owned()));
                for task in operations.split(';').map(spawn).collect::<Vec<_>>() {
                    answer(task.await.unwrap());
                }
            }
        }
    }
}

fn answer(result: Result<String, OperationError>) {
    println!(
        "{}",
        result.unwrap_or_else(|error| format!("error {error}"))
    );
}

async fn keys(client: &Client, words: &str) -> Result<String, OperationError> {
    let words: Vec<_> = words.split(' ').collect();
    let cursor = Some(words[1]).filter(|cursor| !cursor.is_empty());
    let page = client
        .keys(bytes(words[0]), cursor, words[2].parse().unwrap())
        .await?;
    let mut words = vec!["keys".to_owned(), page.cursor.unwrap_or_default()];
    words.extend(page.keys.iter().map(|key| hex(key)));
    Ok(words.join(" "))
}

async fn single(client: Client, words: String) -> Result<String, OperationError> {
    let words: Vec<_> = words.split(' ').collect();
    let (key, value) = (bytes(words[2]), bytes(words[3]));
    Ok(match words[..2] {
        ["plain", "get"] => plain(
            client
                .get(key)
                .await?
                .as_deref()
                .map_or(Outcome::Missing, Outcome::Value),
        ),
        ["plain", "put"] => client
            .put(key, value)
            .await
            .map(|()| plain(Outcome::Stored))?,
        ["plain", _] => plain(Outcome::Deleted {
            existed: client.delete(key).await?,
        }),
        _ => updated(client.update(key, update(&words, &value)).await?),
    })
}

async fn batch(client: &Client, operations: &str) {
    let mut batch = Batch::new();
    for words in operations.split(';') {
        let words: Vec<_> = words.split(' ').collect();
        let (key, value) = (bytes(words[2]), bytes(words[3]));
        let added = match words[..2] {
            ["plain", "get"] => batch.get(&key),
            ["plain", "put"] => batch.put(&key, &value),
            ["plain", _] => batch.delete(&key),
            _ => batch.update(&key, update(&words, &value)),
        };
        added.unwrap();
    }
    let answers = client.execute(batch).await;
    for (index, outcome) in answers.iter().enumerate() {
        let update = answers.update(index).map(UpdateOutcome::from);
        println!("{}", update.map_or_else(|| plain(outcome), updated));
    }
}

fn update<'a>(words: &[&str], value: &'a [u8]) -> Update<'a> {
    let number = |at: usize| words[at].parse().unwrap();
    let mut update = match words[1] {
        "get" => Update::get(),
        "put" => Update::put(value),
        "append" => Update::append(value),
        "incr" => Update::increment(str::from_utf8(value).unwrap().parse().unwrap()),
        "delete" => Update::delete(),
        _ => Update::expire(Expiry::Keep),
    };
    update.when = match words[4] {
        "absent" => When::Absent,
        "present" => When::Present,
        "version" => When::Version(number(5)),
        "changed" => When::NotVersion(number(5)),
        _ => When::Always,
    };
    update.expiry = match words[6] {
        "keep" => Expiry::Keep,
        "never" => Expiry::Never,
        "in" => Expiry::In(number(7)),
        "keep-or-in" => Expiry::KeepOrIn(number(7)),
        "at" => Expiry::At(number(7)),
        _ => update.expiry,
    };
    match words[8] {
        "old" => update.returns(Returns::Old),
        "new" => update.returns(Returns::New),
        _ => update,
    }
}

fn plain(outcome: Outcome<'_>) -> String {
    match outcome {
        Outcome::Value(value) => format!("ok 0 - {}", hex(value)),
        Outcome::Stored | Outcome::Deleted { existed: true } => "ok 0 - -".to_owned(),
        Outcome::Missing | Outcome::Deleted { existed: false } => "missing 0 - -".to_owned(),
        Outcome::Refused(reason) => format!("error {reason}"),
        other => format!("error {other:?}"),
    }
}

fn updated(outcome: UpdateOutcome) -> String {
    let status = match (outcome.status, outcome.existed) {
        (UpdateStatus::Unmet, _) => "unmet",
        (UpdateStatus::Stored, _) | (_, true) => "ok",
        (_, false) => "missing",
    };
    let ttl = outcome
        .ttl
        .map_or("-".to_owned(), |ttl| ttl.as_millis().to_string());
    let value = outcome.value.as_deref().map_or("-".to_owned(), hex);
    format!("{status} {} {ttl} {value}", outcome.version)
}

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(byte).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
