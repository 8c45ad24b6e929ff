//! The protocols of all stores: their commands, replies that arrive in pieces, and replies that are wrong.

use batchkv_protocol::{Answer, Operation, Refusal};
use proptest::prelude::{any, prop, proptest};

use super::etcd::Etcd;
use super::memcached::Memcached;
use super::redis::Redis;
use crate::regrouping::Regrouping;
use crate::store::{Fault, Received, Reply, StoreProtocol};

/// A get and a put of each of two keys, and a delete.
fn operations() -> [Operation<'static>; 5] {
    let [nut, fig] = [b"nut", b"fig"].map(|key: &[u8; 3]| key.into());
    let value = b"sweet";
    [
        Operation::Get { key: nut },
        Operation::Get { key: fig },
        Operation::Put { key: nut, value },
        Operation::Put { key: fig, value },
        Operation::Delete { key: nut },
    ]
}

/// A protocol that has sent these operations, and its commands.
fn asked<P: StoreProtocol>(options: &[&str], operations: &[Operation<'_>]) -> (P, String) {
    let options: Vec<String> = options.iter().map(ToString::to_string).collect();
    let mut protocol = P::new(&options).expect("the options exist");
    let mut commands = Vec::new();
    for operation in operations {
        protocol.ask(*operation, &mut commands).unwrap();
    }
    protocol.end_frame(true, &mut commands);
    (
        protocol,
        String::from_utf8_lossy(&commands).replace("\r\n", " "),
    )
}

/// The answers to replies that arrive in these pieces, as text.
fn answers(protocol: &mut impl StoreProtocol, pieces: &[&[u8]]) -> Result<Vec<String>, Fault> {
    let (mut received, mut answers) = (Vec::new(), Vec::new());
    for piece in pieces {
        received.extend_from_slice(piece);
        while let Some((used, reply)) = protocol.reply(&received)? {
            match reply {
                Reply::Answer(answer) => answers.push(format!("{answer:?}")),
                Reply::Confirmed => answers.push("confirmed".into()),
                Reply::Nothing | Reply::Redirected => {}
            }
            received.drain(..used);
            let used = protocol.take_values(&received, |value| {
                answers.push(format!("{:?}", Answer::Value(value)));
                true
            });
            received.drain(..used);
        }
    }
    Ok(answers)
}

const SWEET: &str = "Value([115, 119, 101, 101, 116])";

/// The operations have these commands, and the replies mean the same wherever they are cut.
fn speaks<P: StoreProtocol>(options: &[&str], commands: &str, replies: &str) {
    let (protocol, written) = asked::<P>(options, &operations());
    assert_eq!(written, commands);
    let mut expected = vec![
        SWEET,
        "Missing",
        "Stored",
        "Stored",
        "Deleted { existed: true }",
    ];
    expected.extend(protocol.confirms().then_some("confirmed"));
    for cut in 0..=replies.len() {
        let (first, second) = replies.as_bytes().split_at(cut);
        let told = answers(&mut protocol.clone(), &[first, second]);
        assert_eq!(
            told.as_deref(),
            Ok(&expected.iter().map(ToString::to_string).collect::<Vec<_>>()[..]),
            "{cut}"
        );
    }
}

#[test]
fn redis() {
    let commands = "*2 $3 GET $3 nut *2 $3 GET $3 fig *3 $3 SET $3 nut $5 sweet *3 $3 SET $3 fig $5 sweet *2 $3 DEL $3 nut ";
    let replies = "$5\r\nsweet\r\n$-1\r\n+OK\r\n+OK\r\n:1\r\n";
    speaks::<Redis>(&[], commands, replies);
    let waited = format!("{commands}*3 $4 WAIT $1 2 $5 10000 ");
    speaks::<Redis>(&["wait=2"], &waited, &format!("{replies}:2\r\n"));
    let joined =
        "*3 $4 MGET $3 nut $3 fig *5 $4 MSET $3 nut $5 sweet $3 fig $5 sweet *2 $3 DEL $3 nut ";
    speaks::<Redis>(
        &["multi"],
        joined,
        "*2\r\n$5\r\nsweet\r\n$-1\r\n+OK\r\n:1\r\n",
    );
    let joined = commands.replace("*2 $3 GET $3 nut *2 $3 GET", "*3 $4 MGET $3 nut");
    speaks::<Redis>(&["mget"], &joined, &format!("*2\r\n{replies}"));
}

#[test]
fn a_batch_without_writes_waits_for_no_replica() {
    let (mut redis, written) = asked::<Redis>(&["wait=2"], &operations()[..1]);
    assert_eq!(written, "*2 $3 GET $3 nut ");
    let told = answers(&mut redis, &[b"$-1\r\n"]);
    assert_eq!(told, Ok(vec!["Missing".into(), "confirmed".into()]));
}

/// What a reply to a put means, and the text that the user gets.
fn outcome<P: StoreProtocol>(reply: &str) -> String {
    let (mut protocol, _) = asked::<P>(&[], &operations()[2..3]);
    match answers(&mut protocol, &[reply.as_bytes()]) {
        Ok(told) => format!(
            "{}: {}",
            told.concat(),
            protocol.take_refusal().unwrap_or_default()
        ),
        Err(fault) if fault.is_loss => format!("lost: {fault}"),
        Err(fault) => format!("unknown: {fault}"),
    }
}

#[track_caller]
fn assert_outcome(told: &str, outcome: &str, reason: &str, cure: &str) {
    let fits = told.starts_with(outcome) && told.contains(reason) && told.contains(cure);
    assert!(fits, "{told}");
}

#[test]
fn errors_of_redis_have_their_reason_and_outcome() {
    for (reason, expected, cure) in [
        (
            "OOM command not allowed",
            "Refused(OutOfMemory)",
            "maxmemory",
        ),
        ("READONLY You can't write", "Refused", "name its primary"),
        (
            "NOAUTH Authentication required.",
            "Refused",
            "REDISCLI_AUTH",
        ),
        ("MISCONF Errors writing to the AOF file", "Refused", ""),
        ("MOVED 3999 kv2:6379", "Refused", "CLUSTER SLOTS"),
        ("UNBLOCKED force unblock", "Refused(Unsettled)", ""),
        ("ERR Connection timed out", "Refused(Unsettled)", ""),
    ] {
        assert_outcome(
            &outcome::<Redis>(&format!("-{reason}\r\n")),
            expected,
            reason,
            cure,
        );
    }
}

#[test]
fn errors_of_memcached_have_their_reason_and_outcome() {
    for (reason, expected, cure) in [
        (
            "SERVER_ERROR out of memory storing object",
            "Refused(OutOfMemory)",
            "deleted the key's old record",
        ),
        (
            "SERVER_ERROR object too large for cache",
            "Refused(ValueTooLong)",
            "deleted the key's old record",
        ),
        (
            "SERVER_ERROR the backend failed, and this text is long",
            "Refused(Unsettled)",
            "",
        ),
        ("CLIENT_ERROR bad data chunk", "lost", ""),
    ] {
        assert_outcome(
            &outcome::<Memcached>(&format!("{reason}\r\n")),
            expected,
            reason,
            cure,
        );
    }
}

#[test]
fn errors_of_etcd_have_their_reason_and_outcome() {
    for (status, reason, expected, cure) in [
        (
            429,
            "etcdserver: mvcc: database space exceeded",
            "Refused(Unsettled)",
            "etcdctl compact",
        ),
        (
            400,
            "etcdserver: too many operations in txn request",
            "Refused",
            "txn-ops",
        ),
        (
            400,
            "etcdserver: user name is empty",
            "Refused",
            "USER:PASSWORD",
        ),
        (
            503,
            "etcdserver: request timed out",
            "Refused(Unsettled)",
            "",
        ),
        (400, "etcdserver: something new", "Refused(Unsettled)", ""),
    ] {
        let body = format!(r#"{{"message":"{reason}"}}"#);
        let (head, length) = ("Transfer-Encoding: chunked\r\n", body.len());
        let reply = format!(
            "HTTP/1.1 {status} No\r\n{head}\r\n{length:x}\r\n{body}\r\n0\r\nTrailer: a\r\n\r\n"
        );
        assert_outcome(&outcome::<Etcd>(&reply), expected, reason, cure);
    }
}

#[test]
fn memcached() {
    let commands = "mg nut v mg fig v ms nut 5 sweet ms fig 5 sweet md nut ";
    speaks::<Memcached>(&[], commands, "VA 5\r\nsweet\r\nEN\r\nHD\r\nHD\r\nHD\r\n");
    speaks::<Memcached>(
        &[],
        commands,
        "VA 5 \r\nsweet\r\nEN\r\nHD \r\nHD \r\nHD \r\n",
    );
    let joined = "get nut fig set nut 0 0 5 sweet set fig 0 0 5 sweet delete nut ";
    let replies = "VALUE nut 0 5\r\nsweet\r\nEND\r\nSTORED\r\nSTORED\r\nDELETED\r\n";
    speaks::<Memcached>(&["multi"], joined, replies);
}

#[test]
fn a_multi_key_get_gives_each_value_to_its_key() {
    let told = |reply: &[u8]| {
        answers(
            &mut asked::<Memcached>(&["multi"], &operations()[..2]).0,
            &[reply],
        )
    };
    let second = told(b"VALUE fig 7 5\r\nsweet\r\nEND\r\n");
    assert_eq!(second, Ok(vec!["Missing".into(), SWEET.into()]));
    assert!(told(b"VALUE figs 0 5\r\nsweet\r\nEND\r\n").is_err());
}

#[test]
fn gets_are_joined_across_the_puts_of_other_keys() {
    let [get_nut, get_fig, put_nut, put_fig, delete_nut] = operations();
    let (mut regrouping, mut commands) = (Regrouping::new(), Vec::new());
    let (mut memcached, _) = asked::<Memcached>(&["multi"], &[]);
    for operation in [get_nut, put_nut, get_fig, delete_nut, get_nut, put_fig] {
        assert!(!regrouping.add(operation).unwrap());
    }
    regrouping.end_chunk(&mut memcached, &mut commands).unwrap();
    memcached.end_frame(true, &mut commands);
    assert_eq!(
        String::from_utf8_lossy(&commands).replace("\r\n", " "),
        "get nut fig set nut 0 0 5 sweet delete nut set fig 0 0 5 sweet get nut "
    );
    let replies = b"VALUE fig 0 5\r\nsweet\r\nEND\r\nSTORED\r\nDELETED\r\nSTORED\r\nEND\r\n";
    let (mut received, mut told) = (Received::of(replies), Vec::new());
    while let Some(Reply::Answer(answer)) = regrouping.reply(&mut memcached, &mut received).unwrap()
    {
        told.push(format!("{answer:?}"));
        regrouping.take_values(|value| {
            told.push(format!("{:?}", Answer::Value(value)));
            true
        });
    }
    let deleted = "Deleted { existed: true }";
    assert_eq!(
        told,
        ["Missing", "Stored", SWEET, deleted, "Missing", "Stored"]
    );
    assert!(received.held().is_empty());
}

#[test]
fn etcd() {
    let body = r#"{"success":[{"requestRange":{"key":"bnV0"}},{"requestRange":{"key":"Zmln"}},{"requestPut":{"key":"bnV0","value":"c3dlZXQ="}},{"requestPut":{"key":"Zmln","value":"c3dlZXQ="}}]}"#;
    let second = r#"{"success":[{"requestDeleteRange":{"key":"bnV0"}}]}"#;
    // A transaction may write a key only once.
    let commands = [body, second].map(|body| {
        let length = body.len();
        format!("POST /v3/kv/txn HTTP/1.1 Host: etcd Content-Length: {length}  {body}")
    });
    let body = r#"{"succeeded":true,"responses":[{"response_range":{"kvs":[{"value":"c3dlZXQ="}]}},{"response_range":{}},{"response_put":{}},{"response_put":{}}]}"#;
    let (head, length) = ("HTTP/1.1 200 OK\r\n", body.len());
    let first = format!("{head}Content-Length: {length}\r\n\r\n{body}");
    let (one, two) = (
        r#"{"succeeded":true,"responses":"#,
        r#"[{"response_delete_range":{"deleted":"1"}}]}"#,
    );
    let (n, m) = (one.len(), two.len());
    let second = format!(
        "{head}Transfer-Encoding: chunked\r\n\r\n{n:x}\r\n{one}\r\n{m:x}\r\n{two}\r\n0\r\n\r\n"
    );
    speaks::<Etcd>(&[], &commands.concat(), &(first + &second));
}

#[test]
fn an_error_concerns_each_operation_of_its_command() {
    let oom = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";
    let refused = format!("Refused({:?})", Refusal::OutOfMemory);
    let puts = &operations()[2..4];
    for (options, replies) in [(&["multi"][..], &oom[..]), (&[], &[&oom[..], oom].concat())] {
        let (mut redis, _) = asked::<Redis>(options, puts);
        let told = answers(&mut redis, &[replies]);
        assert_eq!(told, Ok(vec![refused.clone(); 2]), "{options:?}");
    }
}

#[test]
fn an_error_fails_only_its_own_command() {
    let failed = "Refused(Unsettled)";
    let asked_first = &operations()[..3];
    let (mut redis, _) = asked::<Redis>(&[], asked_first);
    let told = answers(&mut redis, &[b"-ERR busy\r\n$-1\r\n+OK\r\n"]).unwrap();
    assert_eq!(told, [failed, "Missing", "Stored"]);
    let (mut meta, _) = asked::<Memcached>(&[], asked_first);
    let told = answers(&mut meta, &[b"SERVER_ERROR busy\r\nEN\r\nHD\r\n"]).unwrap();
    assert_eq!(told, [failed, "Missing", "Stored"]);
    let (mut joined, _) = asked::<Memcached>(&["multi"], asked_first);
    let told = answers(&mut joined, &[b"SERVER_ERROR busy\r\nSTORED\r\n"]).unwrap();
    assert_eq!(told, [failed, failed, "Stored"]);
    assert!(!joined.awaits_reply());
}

#[test]
fn replies_to_other_commands_are_named() {
    let faults: [(&[u8], &str); 4] = [
        (b"+OK\r\n", "out of order"),
        (b"HTTP/1.1 400 Bad Request\r\n", "another protocol"),
        (b"$9999999999\r\n", "another protocol"),
        (b"$3\r\nsweet\r\n", "longer than its announced length"),
    ];
    for (reply, words) in faults {
        let (mut redis, _) = asked::<Redis>(&[], &operations());
        let fault = answers(&mut redis, &[reply]).unwrap_err().to_string();
        assert!(fault.contains(words), "{fault}");
    }
    let (mut redis, _) = asked::<Redis>(&["wait=2"], &operations()[2..3]);
    let fault = answers(&mut redis, &[b"+OK\r\n:1\r\n"])
        .unwrap_err()
        .to_string();
    assert!(fault.contains("1 replicas had the writes"), "{fault}");
    let (mut redis, _) = asked::<Redis>(&[], &[]);
    assert!(answers(&mut redis, &[b"+OK\r\n"]).is_err());
}

/// Whatever a store sends, there is no panic, and no operation has two answers.
fn survives<P: StoreProtocol>(options: &[&str], pieces: &[Vec<u8>]) {
    let (mut protocol, _) = asked::<P>(options, &operations());
    let pieces: Vec<&[u8]> = pieces.iter().map(Vec::as_slice).collect();
    let told = answers(&mut protocol, &pieces).unwrap_or_default();
    assert!(told.len() <= operations().len() + 1, "{told:?}");
}

const PARTS: [&str; 16] = [
    "$5\r\n",
    "sweet\r\n",
    "$-1\r\n",
    "+OK\r\n",
    ":1\r\n",
    "*2\r\n",
    "-OOM \r\n",
    "VA 5\r\n",
    "EN\r\n",
    "VALUE fig 0 5\r\n",
    "END\r\n",
    "HD\r\n",
    "HTTP/1.1 200\r\n\r\n",
    "Content-Length: 18446744073709551615\r\n",
    "Transfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\n",
    "\r\n",
];

proptest! {
    #[test]
    fn no_reply_does_harm(
        parts in prop::collection::vec(prop::sample::select(&PARTS[..]), 0..12),
        noise in prop::collection::vec(any::<u8>(), 0..8),
    ) {
        let mut pieces: Vec<Vec<u8>> = parts.iter().map(|part| part.as_bytes().to_vec()).collect();
        pieces.push(noise);
        survives::<Redis>(&[], &pieces);
        survives::<Redis>(&["multi", "wait=1"], &pieces);
        survives::<Memcached>(&[], &pieces);
        survives::<Memcached>(&["multi"], &pieces);
        survives::<Etcd>(&[], &pieces);
    }
}
