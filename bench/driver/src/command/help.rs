//! The headings, summaries and examples of `-h` and `--help`.

pub(super) const SERVERS: &str = "Servers";
pub(super) const WORKLOAD: &str = "Workload";
pub(super) const LOAD: &str = "Load";
pub(super) const STAGES: &str = "Stages of a run";
pub(super) const CLIENTS: &str = "Several clients";
pub(super) const OUTPUT: &str = "Output";
pub(super) const CHECKS: &str = "Checks";
pub(super) const NO_RUN: &str = "Instead of a run";

pub(super) const SUMMARY: &str = "\
Main options:
  --hosts HOST:PORT,...  The servers [default: 127.0.0.1:8080]
  --target URL           Another store: redis://, memcached:// or etcd://
  --workload NAME        YCSB workload, A to F [default: B]
  --records COUNT        Records to load [default: 1000000]
  --key-prefix TEXT      A prefix for the keys 0, 1, 2 and so on
  --secs SECONDS         Length of the measured window [default: 30]
  --tasks COUNT          Concurrent tasks [default: by threads and servers]
  --batch-size COUNT     Operations per request
  --rate OPS_PER_SEC     Offers this rate, as an open loop
  --output DIR           Writes the result files

Commands for records: get, put, delete, incr, append, expire, keys, scan
Other commands: merge, rules, verify-workload, completions, man

--help has all options and examples. COMMAND --help explains a command.";

pub(super) const EXAMPLES: &str = "\
With -P or -p, the flags -threads, -target, -db, -t, -s and -l are YCSB's, and
--property_file, --prop, --table and --interval are go-ycsb's.

Examples:
  batchkv-client --hosts node0:8080,node1:8080 --output results
  batchkv-client --workload A --rate 50000 --secs 10
  batchkv-client --tasks 128 --batch-size 8192
  batchkv-client --target redis://127.0.0.1:6379 --in-flight 16384
  batchkv-client put session:17 alice --ttl 30s";

pub(super) const VERIFY_SUMMARY: &str = "\
It takes the options of a run, and --servers N for each server's share.
--help lists them.";

pub(super) const VERIFY_EXAMPLES: &str = "\
Examples:
  batchkv-client verify-workload --theta 0.9 --servers 4";

pub(super) const WRITE_SUMMARY: &str = "\
Main options:
  --hosts HOST:PORT,...  The servers [default: 127.0.0.1:8080]
  --ttl TIME             The record expires after this time, such as 30s or 2h
  --no-ttl               The record does not expire
  --if-absent            Only if there is no record
  --if-version VERSION   Only if the record has this version
  --return old|new       Prints the value before or after the command

--help has all options and examples.";

pub(super) const DELETE_SUMMARY: &str = "\
Main options:
  --hosts HOST:PORT,...  The servers [default: 127.0.0.1:8080]
  --if-version VERSION   Only if the record has this version
  --return old           Prints the removed value

--help has all options and examples.";

pub(super) const WRITE_EXAMPLES: &str = "\
Examples:
  batchkv-client put lock alice --if-absent --ttl 30s
  batchkv-client expire lock --ttl 60s
  batchkv-client delete lock --return old
  batchkv-client incr visits 5
  batchkv-client append log - < lines.txt";
