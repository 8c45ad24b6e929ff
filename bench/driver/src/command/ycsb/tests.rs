use batchkv_cli::parse_with_config;

use super::*;
use crate::command::args::Args;

/// Words with `=` are properties.
fn translated(line: &str) -> Result<Translation, String> {
    let word = |word: &str| {
        if word.contains('=') && !word.starts_with('-') {
            format!("--property={word}")
        } else {
            word.into()
        }
    };
    let typed = ["x"].into_iter().chain(line.split(' '));
    let typed = command_line::rewrite(typed.map(|it| word(it).into()).collect())?;
    translate(
        &parse_with_config::<Args>(&typed).unwrap().run,
        &typed,
        true,
    )
}

#[test]
fn properties_become_flags() {
    for (line, flags) in [
        (
            "recordcount=5 recordcount=7",
            "--records=7 --workload=YCSB-B --chooser=uniform --keys=user --value-bytes=1000",
        ),
        (
            "readproportion=3 updateproportion=1",
            "--mix=read=0.75,update=0.25",
        ),
        ("requestdistribution=zipfian", "--chooser=ycsb"),
        (
            "requestdistribution=zipfian zipfian_const=0.5",
            "--chooser=ycsb --theta=0.5",
        ),
        ("deleteproportion=1", "delete=0.5"),
        (
            "requestdistribution=hotspot hotspotopnfraction=0.9",
            "--chooser=hotspot:0.2:0.9",
        ),
        (
            "fieldcount=1 fieldlengthdistribution=uniform",
            "--value-bytes=1..100",
        ),
        (
            "operationcount=9 maxexecutiontime=2",
            "--secs=2 --operations=9 --warmup-secs=0",
        ),
        (
            "threadcount=4 target=50",
            "--in-flight=4 --tasks=4 --rate=50",
        ),
    ] {
        let found = translated(line).unwrap().flags.join(" ");
        assert!(found.contains(flags), "{line}: {found}");
    }
}

#[test]
fn another_load_is_refused_by_name() {
    let lines = "workload=x.RestWorkload dotransactions=false recordcount=0 insertstart=5 insertcount=5 insertorder=ordered \
                     zeropadding=20 readproportion=-1 queryproportion=0.1 requestdistribution=sequential fieldlength=200000 \
                     fieldlengthdistribution=uniform readallfields=false operationcount=many threadcount=0";
    for line in lines.split(' ') {
        let (key, value) = line.split_once('=').unwrap();
        let error = translated(line).unwrap_err();
        assert!(
            error.contains(&format!("'{value}' for the property '{key}'")),
            "{error}"
        );
    }
    assert!(
        translated("scanproportion=1")
            .unwrap_err()
            .contains("maxscanlength")
    );
    assert!(
        translated("readproportion=0 updateproportion=0")
            .unwrap_err()
            .contains("add up to 0")
    );
}

#[test]
fn a_flag_that_begins_with_p_is_no_property() {
    let typed = ["x", "-partitions=8"].map(OsString::from);
    let args = parse_with_config::<Args>(&typed).unwrap();
    assert!(
        translate(&args.run, &typed, true)
            .unwrap_err()
            .contains("unexpected argument")
    );
}

#[test]
fn typed_flags_win_and_the_notice_names_the_rest_without_values() {
    let line = "--secs 3 -chooser zipf operationcount=9 requestdistribution=sequential db.passwd=secret writeallfields=true";
    let Translation { flags, notice } = translated(line).unwrap();
    let flags = flags.join(" ");
    assert!(
        !flags.contains("--operations") && !flags.contains("--chooser"),
        "{flags}"
    );
    let expected = "properties: without effect, or replaced by a flag: db.passwd, operationcount, requestdistribution";
    assert_eq!(notice.unwrap(), expected);
}

fn flags_of(line: &str) -> String {
    translated(line).unwrap().flags.join(" ")
}

fn rewritten(line: &str) -> Result<String, String> {
    let words = command_line::rewrite(line.split(' ').map(OsString::from).collect())?;
    Ok(words.join(" ".as_ref()).display().to_string())
}

#[test]
fn the_flags_of_ycsb_are_its_properties() {
    for (flags, properties) in [
        ("-threads 4", "threadcount=4"),
        ("-threads=4 -target 500", "threadcount=4 target=500"),
        ("--target 500", "target=500"),
        ("-threads 4 threadcount=2", "threadcount=2"),
        ("--table t --prop recordcount=5", "table=t recordcount=5"),
        ("-db site.ycsb.db.RedisClient", "db=redis"),
    ] {
        let flags = flags.replace("--prop ", "--prop=");
        let [found, expected] =
            [&flags, properties].map(|it| flags_of(&format!("workload=core {it}")));
        assert_eq!(found, expected, "{flags}");
    }
    assert_eq!(
        rewritten("x -t -s -P f").unwrap(),
        "x --no-load --property=status=true -P f"
    );
    assert_eq!(
        rewritten("x --property_file f").unwrap(),
        "x --properties=f"
    );
}

#[test]
fn our_own_flags_keep_their_meaning() {
    for line in [
        "x -threads 4 -load -target redis://kv1",
        "x -P f --threads 4 --load -target redis://kv1",
        "x put -- -threads -p",
        "x put load run",
    ] {
        assert_eq!(rewritten(line).as_deref(), Ok(line));
    }
    let notice = translated("recordcount=1 --threads 4").unwrap().notice;
    assert!(notice.unwrap().contains("-p threadcount=N"));
}

#[test]
fn a_refusal_names_our_flag() {
    for (line, ours) in [
        ("-target 500", "--rate 500"),
        ("run redis workload=core --threads 4", "-p threadcount=N"),
        ("load memcached workload=core", "--target"),
        ("workload=core -load", "--no-load"),
        ("workload=core -jvm-args x", "leave it out"),
        ("workload=core -threads", "needs a value"),
        ("keyprefix=k", "--key-prefix"),
        ("dropdata=true", "--key-prefix"),
        ("db=site.ycsb.db.MongoDbClient", "--target"),
        ("mongodb.url=mongodb://kv1", "--target"),
        ("mongodb.url=mongodb://kv1 redis.timeout=9", "mongodb.url"),
        ("hosts=kv1", "--hosts"),
        ("redis.host=kv1 memcached.hosts=kv2", "--target"),
        ("memcached.hosts=kv1,kv2", "--target"),
        ("memcached.hosts=kv1 memcached.protocol=BINARY", "TEXT"),
        ("redis.addr=kv1 redis.datatype=hash", "string"),
        ("--target redis://kv1 redis.read_only=true", "primary"),
        ("redis.tls_insecure_skip_verify=true", "--tls-ca"),
        ("redis.port=x", "65535"),
        ("etcd.serializable_reads=true", "linearizable"),
    ] {
        let error = translated(line).unwrap_err();
        assert!(error.contains(ours), "{line}: {error}");
    }
}

#[test]
fn the_properties_of_a_binding_name_its_store() {
    for (line, flags) in [
        ("redis.host=kv1 redis.port=7", "--target=redis://kv1:7"),
        (
            "redis.host=::1 redis.cluster=true",
            "--target=redis://[::1]",
        ),
        (
            "redis.port=7 redis.password=a@%",
            "--target=redis://:a%40%25@127.0.0.1:7",
        ),
        (
            "redis.addr=kv1:7;kv2:8 redis.mode=cluster",
            "--target=redis://kv1:7,kv2:8",
        ),
        (
            "redis.addr=kv1 redis.db=2 redis.username=me redis.password=a",
            "--target=redis://me:a@kv1/2",
        ),
        (
            "redis.addr=kv1 redis.tls_ca=ca.pem",
            "--tls-ca=ca.pem --target=rediss://kv1",
        ),
        ("etcd.endpoints=https://kv1", "--target=etcds://kv1"),
        ("redis.addr=kv1 redis.pool_size=3", "--connections=3"),
        (
            "db=memcached redis.host=kv1 memcached.hosts=kv2:7",
            "--target=memcached://kv2:7",
        ),
        (
            "memcached.hosts=kv1 memcached.objectExpirationTime=60",
            "--ttl=60s",
        ),
        (
            "etcd.endpoints=http://kv1:7,kv2:8",
            "--target=etcd://kv1:7,kv2:8",
        ),
    ] {
        let found = flags_of(line);
        assert!(found.contains(flags), "{line}: {found}");
    }
    // The launcher starts the servers itself, and passes such properties on without their values.
    for line in [
        "--hosts kv3:1 redis.host=kv1 db.url=x",
        "--target redis://kv3 redis.host=kv1",
        "redis.host= db= db.url=",
    ] {
        let Translation { flags, notice } = translated(line).unwrap();
        assert!(!flags.concat().contains("--target"), "{line}");
        assert!(notice.unwrap().contains("redis.host"), "{line}");
    }
}

#[test]
fn the_properties_of_go_ycsb_become_flags() {
    let found = flags_of("workload=core table=t warmuptime=3 batch.size=10 threadcount=4");
    for flags in [
        "--key-prefix=t:",
        "--warmup-secs=3 --batch-size=10 --in-flight=40 --tasks=4",
    ] {
        assert!(found.contains(flags), "{found}");
    }
    for line in [
        "workload=core threadcount=9 --threads 4",
        "--prop=recordcount=1 --threads=4",
    ] {
        assert!(flags_of(line).contains("--in-flight=4 --tasks=4"), "{line}");
    }
    assert!(!flags_of("table=usertable").contains("--key-prefix"));
    let notice = translated("exportfile=f").unwrap().notice.unwrap();
    assert!(notice.contains("exportfile (ours: --output)"), "{notice}");
}
