use batchkv_cli::parse_with_config;

use super::*;
use crate::command::args::Args;
use crate::command::offered_load::Arrivals;
use std::time::Duration;

fn config(line: &str) -> Result<Config, String> {
    let words = line.split_whitespace().map(str::to_owned);
    let typed = std::iter::once("batchkv-client".into()).chain(words);
    let args = parse_with_config::<Args>(typed).map_err(|error| {
        assert_eq!(error.exit_code(), 2);
        error.to_string()
    })?;
    Config::new(&args.run).map_err(|error| error.to_string())
}

/// The command line is refused because of one flag, with an error that names the flag, its value and all `words`.
fn refused(line: &str, words: &[&str]) {
    let text = config(line).unwrap_err();
    let (flag, value) = line.split_once(' ').unwrap();
    let named = format!("value '{value}' for '{flag}");
    assert!(text.contains(&named), "{text}");
    for word in words {
        assert!(text.contains(word), "{word}: {text}");
    }
}

#[test]
fn no_flags_mean_the_standard_workload() {
    let config = config("").unwrap();
    assert_eq!(config.hosts, ["127.0.0.1:8080"]);
    assert_eq!(
        (config.measured_secs, config.spec.records()),
        (30, 1_000_000)
    );
    assert_eq!(config.spec.theta(), 0.99);
    assert!(config.load && config.verify);
    assert_eq!(config.connections, None);
}

#[test]
fn the_flags_decide_the_size_of_the_load() {
    for (line, expected) in [
        ("--threads 2", (8, 2048, None)),
        ("--threads 16", (16, 2048, None)),
        ("--threads 64", (64, 2048, None)),
        ("--threads 2 --hosts a:1,b:1", (4, 2048, None)),
        ("--threads 2 --dedup-answers", (8, 8192, None)),
        ("--threads 2 --connections 50", (50, 2048, None)),
        ("--tasks 4", (4, 8192, None)),
        ("--batch-size 64", (128, 64, None)),
        ("--window 1", (128, 8192, None)),
        ("--rate 1000 --threads 3", (3, 8192, None)),
        ("--rate 1000 --linger 1", (128, 8192, None)),
        ("--in-flight 100", (100, 8192, Some(100))),
        ("-numClients 4 -batchSize 16", (4, 16, Some(64))),
        ("-batchSize 16", (128, 16, Some(2048))),
        ("--tasks 9 -numClients 2", (2, 8192, Some(16384))),
        ("-numClients 2 --tasks 9", (9, 8192, None)),
        ("-numClients 4 --in-flight 10", (4, 8192, Some(10))),
        ("-numClients 4 --window 2", (4, 8192, None)),
    ] {
        let config = config(line).unwrap();
        let found = (config.tasks, config.batch_size, config.in_flight);
        assert_eq!(found, expected, "{line}");
    }
}

#[test]
fn an_open_loop_on_a_cluster_keeps_half_of_its_window_for_full_batches() {
    for (threads, expected) in [(2, (2, 64, 32)), (48, (48, 3, 2)), (100, (100, 2, 1))] {
        let config = config(&format!("--rate 1000 --threads {threads}")).unwrap();
        let config = config.for_cluster().unwrap();
        assert_eq!(
            (config.tasks, config.window, config.partial_window),
            expected
        );
        assert!(!config.has_waves);
    }
    let named = config("--rate 1000 --window 4").unwrap();
    assert_eq!(named.partial_window, 4);
    assert!(named.for_cluster().is_none());
}

/// The batches of the check for stale reads must follow each other's answers.
#[test]
fn only_the_workload_of_an_open_loop_has_a_wide_window() {
    let config = config("--rate 1000 --threads 2").unwrap();
    assert_eq!((config.tasks, config.window), (2, 64));
    assert_eq!((config.loading_tasks, config.loading_window), (128, 1));
}

#[test]
fn an_open_loop_with_many_tasks_is_the_same_on_a_cluster() {
    for flags in ["--tasks 128", "--tasks 500", "--threads 200 --linger 1"] {
        let config = config(&format!("--rate 1000 {flags}")).unwrap();
        assert!(config.for_cluster().is_none(), "{flags}");
    }
}

#[test]
fn the_default_load_fills_10_gbe_with_a_twentieth_of_the_standard_job() {
    const OPERATIONS_PER_MILLI: usize = 9_500;
    for threads in 1..=24 {
        let config = config(&format!("--threads {threads}")).unwrap();
        let unanswered = config.tasks as usize * config.batch_size;
        assert!(unanswered >= OPERATIONS_PER_MILLI * 3 / 2, "{threads}");
        assert!(unanswered <= 128 * 8192 / 20, "{threads}");
        assert_eq!(config.threads, threads);
    }
}

#[test]
fn clients_with_different_cores_agree_on_the_default_load() {
    let agreement = |line| config(line).unwrap().agreement();
    assert_eq!(agreement("--threads 2"), agreement("--threads 16"));
    assert_eq!(
        agreement("--threads 2 --rate 5"),
        agreement("--threads 16 --rate 5")
    );
    assert!(
        agreement("").contains(" window=1 "),
        "clients compare this text at the barrier"
    );
    assert_ne!(agreement("--tasks 8"), agreement("--tasks 16"));
}

#[test]
fn the_course_command_line_works() {
    let line =
        "-hosts a:8080,b:8080 -theta 0.5 -workload YCSB-A -secs 7 -numClients 4 -batchSize 16";
    let config = config(line).unwrap();
    assert_eq!(config.hosts, ["a:8080", "b:8080"]);
    assert_eq!(
        (config.measured_secs, config.tasks, config.batch_size),
        (7, 4, 16)
    );
    assert_eq!(config.spec.theta(), 0.5);
    assert_eq!(config.spec.mix().share(Kind::Update), 0.5);
}

/// A load replaces the servers' records, so a file that forbids it must be obeyed.
#[test]
fn a_file_that_says_no_load_is_obeyed() {
    let path = std::env::temp_dir().join(format!("batchkv-config-{}.toml", std::process::id()));
    let loads = |text: &str, typed: &str| {
        std::fs::write(&path, text).unwrap();
        let config = config(&format!("--config {} {typed}", path.display()));
        let _ = std::fs::remove_file(&path);
        config.map(|config| (config.load, config.verify, config.audit))
    };
    assert_eq!(loads("load = false", ""), Ok((false, true, false)));
    assert_eq!(
        loads("no-load = false", "--no-load"),
        Ok((false, true, false))
    );
    assert_eq!(loads("load = false", "--load"), Ok((true, true, false)));
    let text = "\u{FEFF}load = true \r\nverify = false\r\naudit = true\r\n";
    assert_eq!(loads(text, "--no-audit"), Ok((true, false, false)));
    for unknown in ["lod = false", "no-hosts = false", "Load = false"] {
        let error = loads(unknown, "").unwrap_err();
        assert!(error.contains("is no flag of batchkv-client"), "{error}");
    }
}

#[test]
fn numbers_outside_their_range_are_refused() {
    refused("--theta -1", &["numbers from 0 up"]);
    refused("--theta nan", &["numbers from 0 up"]);
    refused("--theta much", &["numbers from 0 up"]);
    refused("--records 0", &["from 1 to 1099511627776"]);
    refused("--records -5", &["from 1 to"]);
    refused("--batch-size 0", &["from 1 to 65536"]);
    refused("--batch-size 65537", &["from 1 to 65536"]);
    refused("--tasks 0", &["from 1 to 65536"]);
    refused("--window 0", &["from 1 to 1024"]);
    refused("--threads 0", &["from 1 to 1024"]);
    refused("--connections 0", &["from 1 to 65536"]);
    refused("--secs 0", &["from 1 to 86400"]);
    refused("--warmup-secs x", &["from 0 to 3600"]);
    refused("--secs 1.5", &["whole seconds from 1 to 86400", "30s"]);
    refused("--seed -1", &["from 0 to 18446744073709551615"]);
}

#[test]
fn unambiguous_values_are_accepted() {
    let config = config("--records 1e6 --tasks 1k --secs 2m --rate 1.5M --linger 500us").unwrap();
    assert_eq!((config.spec.records(), config.tasks), (1_000_000, 1000));
    assert_eq!(config.measured_secs, 120);
    let offer = config.offer.unwrap();
    assert_eq!(
        (offer.ops_per_sec, offer.linger),
        (1.5e6, Some(Duration::from_micros(500)))
    );
    let sizes = |line| {
        super::tests::config(line)
            .unwrap()
            .spec
            .value_sizes()
            .to_string()
    };
    assert_eq!(sizes("--value-bytes 1KiB"), "1024");
    assert_eq!(sizes("--value-bytes 1e2..1_000"), "100..1000");
    assert_eq!(sizes("--value-bytes 1kB:.5,64:.5"), "1000:0.5,64:0.5");
}

#[test]
fn workloads_that_cannot_be_are_refused() {
    refused("--workload X", &["A to F"]);
    let scans = config("--workload E --hosts a:1,b:1").unwrap_err();
    assert!(scans.contains("single server with --engine lsm"), "{scans}");
    refused("--mix read=0.9,update=0.2", &["do not add up to 1"]);
    refused("--mix look=1", &["unknown"]);
    refused("--chooser pareto", &["zipf, ycsb, uniform"]);
    refused("--keys hex", &["decimal and user"]);
    refused("--value-bytes 0", &["1 to 1048576"]);
    refused("--value-bytes 9..3", &["above the greatest"]);
    let ycsb = config("--chooser ycsb --theta 1.2").unwrap_err();
    assert!(
        ycsb.contains("'1.2' for '--theta'") && ycsb.contains("below 1"),
        "{ycsb}"
    );
    let scatter = config("--chooser uniform --scatter").unwrap_err();
    assert!(scatter.contains("zipf and hotspot"), "{scatter}");
}

#[test]
fn a_read_modify_write_needs_a_batch_of_two() {
    let text = config("--workload F --batch-size 1").unwrap_err();
    assert!(
        text.contains("'1' for '--batch-size': allowed are 2 and more"),
        "{text}"
    );
}

#[test]
fn hosts_that_are_none_are_refused() {
    for typed in [
        "",
        "a",
        "a:",
        ":80",
        "a:0",
        "a:65536",
        "a:80,",
        "a:80,,b:80",
    ] {
        let text = config(&format!("--hosts={typed}")).unwrap_err();
        assert!(text.contains("allowed are HOST:PORT"), "{text}");
    }
    refused("--hosts a:80,b:80,a:80", &["'a:80' occurs twice"]);
}

#[test]
fn a_client_knows_its_position() {
    for typed in ["2/2", "1", "a/b", "0/0", "-1/2"] {
        let text = config(&format!("--client={typed}")).unwrap_err();
        let named = format!("'{typed}' for '--client <I/N>': allowed is I/N");
        assert!(text.contains(&named), "{text}");
    }
    let alone = config("--client 0/2").unwrap_err();
    assert!(alone.contains("--barrier HOST:PORT"), "{alone}");
    refused("--barrier nowhere", &["HOST:PORT"]);
    let Config {
        position, barrier, ..
    } = config("--client 1/2 --barrier a:9000").unwrap();
    assert_eq!((position.client, position.clients), (1, 2));
    assert_eq!(barrier.as_deref(), Some("a:9000"));
    let many = config("--client 0/65536 --barrier a:9000 --threads 2").unwrap_err();
    assert!(many.contains("65536 workers"));
}

#[test]
fn workers_connections_and_tasks_fit_each_other() {
    assert_eq!(config("--tasks 1 --threads 8").unwrap().threads, 1);
    assert_eq!(config("--connections 1").unwrap().threads, 1);
    let text = config("--threads 4 --connections 3").unwrap_err();
    assert!(text.contains("'3' for '--connections': each of the 4 workers needs a connection"));
}

#[test]
fn the_last_one_counts() {
    assert!(!config("--load --no-load").unwrap().load);
    assert!(config("--no-load --load").unwrap().load);
    assert_eq!(config("--secs 5 --secs 7").unwrap().measured_secs, 7);
}

#[test]
fn clients_agree_on_all_but_their_own() {
    let agreement = |line: &str| config(line).unwrap().agreement();
    let second = "--client 1/2 --barrier a:9 --threads 1";
    assert_eq!(agreement(second), agreement("--client 0/2 --barrier a:9"));
    assert_ne!(agreement("--theta 0.5"), agreement(""));
    assert!(!agreement("").contains('\n'));
}

#[test]
fn a_rate_makes_the_loop_open() {
    assert_eq!(config("").unwrap().offer, None);
    let offer = config("--rate 20_000 --arrivals poisson --linger 0.5")
        .unwrap()
        .offer;
    let expected = OfferedLoad {
        ops_per_sec: 20_000.0,
        arrivals: Arrivals::Poisson,
        linger: Some(Duration::from_micros(500)),
    };
    assert_eq!(offer, Some(expected));
    let standard = config("--rate 5").unwrap();
    let offer = standard.offer.unwrap();
    assert_eq!((offer.arrivals, offer.linger), (Arrivals::Constant, None));
    for flag in [
        ("rate", "5"),
        ("arrivals", "constant"),
        ("rate-load", "true"),
    ] {
        assert!(
            standard.flags().contains(&(flag.0, flag.1.into())),
            "{flag:?}"
        );
    }
    refused("--rate 0", &["from 0.01 to 10000000000"]);
    refused("--rate fast", &["numbers from"]);
    for alone in ["--arrivals poisson", "--linger 1"] {
        let text = config(alone).unwrap_err();
        assert!(text.contains("--rate <OPS_PER_SEC>"), "{text}");
    }
    let text = config("--rate 5 --arrivals uniform").unwrap_err();
    let named = "'uniform' for '--arrivals <LAW>': allowed are constant and poisson";
    assert!(text.contains(named), "{text}");
}

#[test]
fn metrics_are_not_public_unless_asked_for() {
    for (typed, word) in [("8.8.8.8:1", "--allow-public"), ("nowhere", "HOST:PORT")] {
        let text = config(&format!("--metrics-listen {typed}")).unwrap_err();
        let named = text.contains(&format!("'{typed}' for '--metrics-listen'"));
        assert!(named && text.contains(word), "{text}");
    }
    for line in [
        "--metrics-listen 127.0.0.1:0",
        "--metrics-listen 8.8.8.8:1 --allow-public",
    ] {
        assert!(config(line).unwrap().metrics_listen.is_some());
    }
}

#[test]
fn histories_need_sampled_records_and_stamps() {
    let list = |line| config(line).unwrap().watch_list;
    assert_eq!(list(""), None);
    let share = list("--check-linearizability 0.001").unwrap().share();
    assert!(share > 0.0005 && share <= 0.001, "{share}");
    let every = list("--check-linearizability 1 --records 2").unwrap();
    assert_eq!(every.len(), 2);
    for (line, word) in [
        ("--check-linearizability 0", "larger shares"),
        ("--check-linearizability 2", "from 0 to 1"),
        (
            "--check-linearizability 0.5 --records 2",
            "or more --records",
        ),
        ("--check-linearizability 0.1 --no-verify", "--no-verify"),
        ("--check-linearizability 0.1 --value-bytes 8", "16 bytes"),
    ] {
        let text = config(line).unwrap_err();
        assert!(
            text.contains("for '--check-linearizability") && text.contains(word),
            "{text}"
        );
    }
}
