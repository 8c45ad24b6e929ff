//! The headings, the summary and the examples of `-h` and `--help`.

pub(crate) const LISTENERS: &str = "Listeners";
pub(crate) const SHARDING: &str = "Partitions";
pub(crate) const STORAGE: &str = "Storage";
pub(crate) const CONNECTIONS: &str = "Threads and connections";
pub(crate) const DIAGNOSTICS: &str = "Diagnostics";

pub(crate) const SUMMARY: &str = "\
Main options:
  --listen HOST:PORT       Address for clients [default: 127.0.0.1:8080]
  --resp-listen HOST:PORT  Also serves Redis clients
  --http-listen HOST:PORT  Also serves HTTP clients
  --data-dir DIR           Keeps the records on disk [default: in memory only]
  --max-memory BYTES       Limits the memory of the records
  --when-full ACTION       refuse, evict-expiring or evict [default: refuse]
  --cluster                Makes this server a member of a replicated cluster
  --join HOST:PORT,...     The servers of that cluster
  --config FILE            Takes options from a TOML file

Commands: completions, man

--help has all options, also those of TLS and users, and examples.";

pub(crate) const EXAMPLES: &str = "\
Examples:
  batchkv-server --data-dir kv
  batchkv-server --resp-listen 127.0.0.1:6379 --max-memory 1GiB --when-full evict
  batchkv-server --listen 10.10.1.1:8080 --servers 2 --server-index 0
  batchkv-server --listen kv1:8080 --data-dir kv --cluster --join kv1:8080,kv2:8080,kv3:8080";
