//! Deadlines in both kinds of backup.

use batchkv_client::{Expiry, Update, UpdateOutcome};

use crate::common::cluster::{bootstrap, patient};
use crate::common::running::runtime;
use crate::common::{Server, admin, directory, wait_until};

const KEYS: [&str; 3] = ["lasting", "kept", "brief"];

fn update(server: &Server, key: &str, update: Update<'_>) -> UpdateOutcome {
    runtime().block_on(async {
        patient(server.address)
            .await
            .update(key, update)
            .await
            .unwrap()
    })
}

/// Stores the [`KEYS`]. The last one expires soon, usually after the backup.
fn fill(server: &Server) -> Vec<UpdateOutcome> {
    let expiries = [Expiry::In(86_400_000), Expiry::Never, Expiry::In(1000)];
    let put = |(key, expiry)| update(server, key, Update::increment(1).expiry(expiry));
    KEYS.into_iter().zip(expiries).map(put).collect()
}

fn restore(backup: &str, stored: &[UpdateOutcome]) -> Server {
    wait_until("the deadline never passes", || {
        stored[2]
            .deadline
            .unwrap()
            .elapsed()
            .is_ok_and(|it| it.as_millis() > 2)
    });
    let cluster = bootstrap("1");
    admin(&["--hosts", &cluster.address.to_string(), "restore", backup]);
    cluster
}

fn check(server: &Server, stored: &[UpdateOutcome], keeps_versions: bool) {
    let [found @ .., brief] = KEYS.map(|key| update(server, key, Update::get()));
    assert_eq!(brief.value, None);
    for (found, stored) in found.iter().zip(stored) {
        assert_eq!(
            (&found.value, found.deadline),
            (&stored.value, stored.deadline)
        );
        assert_eq!(found.version == stored.version, keeps_versions);
    }
}

#[test]
#[ignore = "full tier"]
fn deadlines_survive_the_backup_of_a_cluster() {
    let (source, backup) = (bootstrap("1"), directory("deadlines-of-cluster"));
    let (stored, backup) = (fill(&source), backup.to_str().unwrap());
    admin(&["--hosts", &source.address.to_string(), "backup", backup]);
    check(&restore(backup, &stored), &stored, true);
}

#[test]
#[ignore = "full tier"]
fn deadlines_survive_the_backup_of_a_single_server_in_its_log_and_in_a_checkpoint() {
    for (engine, has_checkpoint) in [("dashmap", false), ("partitioned", true), ("lsm", true)] {
        let paths = ["data", "backup"].map(|name| directory(&format!("deadlines-{engine}-{name}")));
        let [data, backup] = paths.each_ref().map(|path| path.to_str().unwrap());
        let start = |path| Server::start(&["--engine", engine, "--data-dir", path]);
        let source = start(data);
        let stored = fill(&source);
        let checkpoint = || {
            let files = paths[0].read_dir().unwrap().map(|it| it.unwrap().path());
            files
                .filter(|it| it.extension() == Some("img".as_ref()))
                .max()
        };
        let before = checkpoint();
        wait_until("no checkpoint is written", || {
            update(&source, "large", Update::put(&vec![0; 1 << 20]));
            !has_checkpoint || checkpoint() > before
        });
        admin(&["backup", data, backup]);
        check(&restore(backup, &stored), &stored, false);
        check(&start(backup), &stored, true);
    }
}
