//! Commands for single keys, for users and scripts.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use batchkv_client::{
    Answers, Batch, BatchError, Change, Client, Credentials, Expiry, Options, Update, When,
};
use batchkv_protocol::limits::{LIST_KEYS_MAX, VALUE_BYTES_MAX};

use crate::client_barrier::barrier::random_run;
use crate::command::address::Hosts;
use crate::command::args::{HostsArgs, KeyCommand, WithHosts};
use crate::command::key_args::{DetailArgs, KeysArgs};
use crate::command::key_output::{escaped, print, show, show_update};
use crate::command::one_cluster;
use crate::command::targets::target;
use crate::terminal::{complain, grouped};

/// The value that was typed; `-` stands for standard input.
///
/// # Errors
/// When standard input cannot be read, or is longer than any value.
fn value(typed: &OsStr) -> anyhow::Result<Vec<u8>> {
    if typed != "-" {
        return Ok(typed.as_encoded_bytes().to_vec());
    }
    let mut value = Vec::new();
    let input = io::stdin().lock().take(VALUE_BYTES_MAX as u64 + 1);
    let read = { input }.read_to_end(&mut value);
    read.context("standard input cannot be read")?;
    ensure!(
        value.len() <= VALUE_BYTES_MAX,
        "standard input has more than {} bytes (1 MiB), the longest value",
        grouped(VALUE_BYTES_MAX as u64)
    );
    Ok(value)
}

/// Executes the command and prints its result.
///
/// # Errors
/// When a server cannot be reached, refuses the operation, or does not answer it, and when the answer cannot be printed.
pub(crate) async fn look_up(command: &KeyCommand) -> anyhow::Result<ExitCode> {
    let bytes;
    let (write, update, hosts) = match command {
        KeyCommand::Put(WithHosts { args, hosts }) => {
            bytes = value(&args.value)?;
            (&args.write, args.deadline.apply(Update::put(&bytes)), hosts)
        }
        KeyCommand::Append(WithHosts { args, hosts }) => {
            bytes = value(&args.value)?;
            let update = args.deadline.apply(Update::append(&bytes));
            (&args.write, update, hosts)
        }
        KeyCommand::Incr(WithHosts { args, hosts }) => {
            let update = args.deadline.apply(Update::increment(args.amount));
            (&args.write, update, hosts)
        }
        KeyCommand::Expire(WithHosts { args, hosts }) => {
            let update = args.deadline.apply(Update::expire(Expiry::Keep));
            (&args.write, update, hosts)
        }
        KeyCommand::Delete(WithHosts { args, hosts }) => (args, Update::delete(), hosts),
        KeyCommand::Get(WithHosts { args, hosts }) => {
            let when = args.if_changed.map_or(When::Always, When::NotVersion);
            return run(&args.key, Update::get().when(when), args.details, hosts).await;
        }
        KeyCommand::Keys(WithHosts { args, hosts }) => return list(args, hosts).await,
        KeyCommand::Scan(WithHosts { args, hosts }) => {
            refuse_target(hosts)?;
            let (mut batch, start) = (Batch::new(), args.start.as_encoded_bytes());
            batch.scan(start, args.count)?;
            return show(start, Update::get(), &execute(batch, hosts).await?);
        }
    };
    run(&write.key, write.apply(update), write.details, hosts).await
}

async fn run(
    key: &OsStr,
    update: Update<'_>,
    details: DetailArgs,
    servers: &HostsArgs,
) -> anyhow::Result<ExitCode> {
    let key = key.as_encoded_bytes();
    let plain = without_update(key, update, details)?;
    if plain.is_none() || details.with_version || update.when != When::Always {
        refuse_target(servers)?;
    }
    if let Some(batch) = plain {
        return show(key, update, &execute(batch, servers).await?);
    }
    let mut batch = Batch::new();
    batch.update(key, update)?;
    let answers = execute(batch, servers).await?;
    match answers.update(0) {
        Some(answer) => show_update(key, update, details, answer),
        None => show(key, update, &answers),
    }
}

/// The same operation without an update, if there is one. Only these forms reach the store of `--target`.
fn without_update(
    key: &[u8],
    update: Update<'_>,
    details: DetailArgs,
) -> Result<Option<Batch>, BatchError> {
    let mut batch = Batch::new();
    let is_put = |value| update.when(When::Always) == Update::put(value);
    match (update.change, update.when, details.with_version) {
        _ if details.with_ttl => return Ok(None),
        (.., false) if update == Update::get() => batch.get(key),
        (.., true) if update == Update::get() => batch.get_with_version(key),
        (.., false) if update == Update::delete() => batch.delete(key),
        (Change::Set(value), When::Always, false) if is_put(value) => batch.put(key, value),
        (Change::Set(value), When::Version(version), false) if is_put(value) => {
            batch.put_if(key, value, version)
        }
        _ => return Ok(None),
    }?;
    Ok(Some(batch))
}

async fn list(args: &KeysArgs, servers: &HostsArgs) -> anyhow::Result<ExitCode> {
    refuse_target(servers)?;
    let client = connect(&servers.hosts.0, options()).await?;
    let prefix = args.prefix.as_encoded_bytes();
    let keys_max = args.count.unwrap_or(LIST_KEYS_MAX);
    let mut cursor = args.cursor.clone().filter(|cursor| !cursor.is_empty());
    loop {
        let page = client.keys(prefix, cursor.as_deref(), keys_max).await?;
        let lines: String = page.keys.iter().map(|key| escaped(key) + "\n").collect();
        print(lines.as_bytes())?;
        cursor = page.cursor;
        if cursor.is_none() || args.count.is_some() {
            break;
        }
    }
    if let Some(cursor) = cursor {
        complain(format_args!(
            "there may be more keys: continue with --cursor {cursor}"
        ));
    }
    Ok(ExitCode::SUCCESS)
}

fn refuse_target(servers: &HostsArgs) -> anyhow::Result<()> {
    ensure!(
        target(servers)?.is_none(),
        "with --target only get, put and delete work, without --ttl, versions or conditions: use that store's own client"
    );
    Ok(())
}

fn options() -> Options {
    let mut options = Options::default();
    options.connect.credentials = batchkv_cli::credentials::credentials();
    options
}

async fn connect(hosts: &[String], options: Options) -> anyhow::Result<Client> {
    let credentials = options.connect.credentials.clone();
    let (checked, client) = tokio::join!(
        one_cluster::check(hosts, &credentials),
        Client::connect(hosts, options)
    );
    checked?;
    Ok(client?)
}

async fn execute(batch: Batch, servers: &HostsArgs) -> anyhow::Result<Answers> {
    let mut options = options();
    let Hosts(mut hosts) = servers.hosts.clone();
    let target = target(servers)?;
    if let Some(target) = &target {
        target.check().await.with_context(|| target.to_string())?;
        let id = u128::from(random_run()).to_le_bytes();
        options.connect.client_id = Some(id);
        options.connect.credentials = Credentials::default();
        hosts = vec![target.serve(id).await?.to_string()];
    }
    let client = connect(&hosts, options).await?;
    let answers = client.execute(batch).await;
    let is_unknown = target.as_ref().is_some_and(|it| it.has_unknown_outcomes());
    match target.and_then(|target| target.last_refusal()) {
        Some(reason) if is_unknown => {
            bail!("it is unknown whether the command took effect: {reason}")
        }
        Some(reason) => bail!("refused: {reason}"),
        None => Ok(answers),
    }
}
