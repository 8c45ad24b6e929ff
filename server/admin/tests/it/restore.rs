//! `restore` against a fake cluster.

use batchkv_journal::{Disk, Options, open};
use batchkv_protocol::control::FEATURE_CLUSTER;
use batchkv_protocol::operator::Digest;
use batchkv_protocol::{Control, OperatorAnswer, OperatorRequest};

use crate::commands::{Empty, complaint, start, status};

#[test]
fn a_record_that_the_status_does_not_show_yet_refuses_a_restore() {
    let backup = tempfile::tempdir().unwrap();
    let options = Options {
        store: [5; 16],
        segment_bytes: 4096,
        zeros_bytes: 0,
    };
    open(Disk::take(backup.path()).unwrap(), options, &mut Empty).unwrap();

    let mut lagging = status();
    for server in &mut lagging.servers {
        server.records = 0;
    }
    let cluster = start(FEATURE_CLUSTER, move |request| {
        Control::OperatorAnswer(match request {
            OperatorRequest::Status => OperatorAnswer::status(lagging.clone()),
            OperatorRequest::Mark { .. } => OperatorAnswer::Marked { entry: 9 },
            // Only the last partition has a record.
            OperatorRequest::DigestAt { partition, .. } => OperatorAnswer::Digest(Digest {
                records: partition.into(),
                ..Digest::default()
            }),
            _ => OperatorAnswer::Done,
        })
    });
    let path = backup.path().to_str().unwrap();
    let said = complaint(&["--hosts", &cluster, "restore", path], 1);
    assert!(said.contains("the cluster has records"), "{said}");
}
