"""The help of run-study.sh: one screen for -h, and everything for --help."""

import textwrap

from bench.launcher.common.installation import IS_INSTALLED, RUN_NAME, STUDY

_PLACE = "the current directory" if IS_INSTALLED else "the checkout"

SHORT = f"""\
Usage: {STUDY} STUDY [AXIS=VALUES...] [flags] [-- {RUN_NAME} flags]

Runs the benchmark over a grid of flags, and writes studies/NAME/report.html.
A study goes on if you log out. The same command resumes an interrupted grid.

Main studies:
  course               the charts and tables of a course report
  record               four deployments of eight nodes, and the course record
  sweep AXIS=VALUES    any grid
  compare A B          two commits, settings, stores or saved results
  check STORE          looks for bugs in your own store

Main flags:
  --quick              few points and short runs
  --name NAME          the study's name; a new name measures anew
  --repetitions COUNT  runs of each point [default: 3 in most studies]
  --secs SECONDS       measured seconds of a run [default: 10 in most studies]
  --help               all studies and flags

Examples:
  {STUDY} course --quick
  {STUDY} sweep 'batch-size=64..16384*2' tasks=1,8,128
"""

FULL = f"""\
Usage: {STUDY} STUDY [AXIS=VALUES...] [flags] [-- flags of {RUN_NAME}]

Runs the benchmark over a grid of flags with repetitions, and writes studies/NAME/report.html.
A study goes on if you log out. To resume an interrupted grid, type the same command again.
A flag of a run may stand on either side of --, unless the study has a flag of that name.

Studies for a course report:
  course                 the climb from one unbatched task to the peak; each node's CPU, memory
                         and network; throughput by servers and clients, batch size and tasks
  record                 four deployments of eight nodes, and the course record;
                         without nodes it uses --testbed m510, which needs root

Studies of speed:
  scaling                throughput by batch size, tasks, servers and clients, and server threads
  load                   latency and failures of 95/5, 50/50 and 5/95 reads/updates by concurrency
  skew                   each server's share for theta 0 to 1.2, with and without load balancing
  knobs                  throughput of the standard job with one setting changed at a time
  data-sizes             throughput and memory by record count and value size
  durability             seconds for 100 to 1,000,000 puts, gets and deletes on this machine's
                         disk, by engine, sync and batch size; needs a checkout
  sweep                  Any grid: sweep 'batch-size=64..16384*2' tasks=1,8,128

Studies of clusters and faults:
  replication            the study load with 1 and with 3 replicas
  faults                 pauses, recovery and failed operations when a server is killed or paused
  elastic                throughput and success of 1 to 20 servers, and while one joins or leaves
  kills                  pauses and losses when a leader is killed, 20 times
  large-cluster          pauses and losses of 20 servers while one is killed and one is drained
  kubernetes             throughput of 3 to 5 pods that deploy/kubernetes started; pauses and
                         losses when pods are deleted, restarted and drained
  honest-runs            findings of 30 correct runs, half with a busy core; none may be INVALID

Studies in turns, each with its own --help:
  compare A B            the speed of two commits, settings, stores or saved results
  stores                 batchkv compared with the other installed stores
  knee                   the highest rate that keeps a percentile of the latency below a limit
  replication-cost       batchkv with and without replicas, and replicated Redis and etcd
                         These four resume only an unfinished study with a given --name.
  idle                   start time, CPU time and memory of a cluster without load

Without measuring:
  check STORE            looks for bugs in a store, with short loads and faults; has its own --help
  report NAME            regenerates a study's report.html

Axes:
  An axis is any flag of a run with its values. In a named study it replaces the study's own.
  Points that do not fit the nodes are left out at the start.
  theta=0.5,0.99         a list
  theta=0..1.2+0.2       a range with a step
  'tasks=1..256*2'       a range with a factor; the quotes hide the star from the shell
  server-threads=1,2,4   --threads of each server
  store=redis,mine.toml  other stores; for one store, give --store mine.toml
  audit=yes,no           a switch
  split=1+1,2+6          servers and clients in pairs
  'client-args=--verify;--no-verify'
                         any flags of the clients; server-args does the same for servers

Measurement:
  --quick                few points and short runs: within three minutes on two cores
  --repetitions COUNT    runs of each point; more extend a study [default: 3 in most studies]
  --secs SECONDS         seconds that each run measures [default: 10 in most studies, --quick 1]
  --warmup-secs SECONDS  seconds before the measured ones [default: 2, --quick 1]
  --order-seed NUMBER    shuffles the runs [default: 1]
  --server-args ARGS     flags for every batchkv-server, in one quoted string
  --client-args ARGS     flags for every batchkv-client, in one quoted string
  --file FILE            of sweep: a TOML file with the grid, and flags that are not given here

Execution:
  --pause SECONDS        seconds between two runs [default: 1]
  --run-limit SECONDS    seconds after which a run is stopped as FAILED
                         [default: 120 plus three times its measured seconds; more on a testbed]
  --on-failure WHAT      continue or stop after a FAILED run [default: continue];
                         a failure of ssh always stops the study, and leaves the run pending
  --retry-failed         repeats the runs that FAILED
  --dry-run              prints the runs' commands in their order and runs none
  --launcher PATH        another run-cluster.sh that executes the runs

Output:
  --name NAME            the study's name, below --studies; a new name measures anew
                         [default: the study's, followed by -quick with that flag]
  --studies DIR          the directory for studies [default: studies, in {_PLACE}]
  --no-report            makes no report at the end
  -h, --help             a summary, or this text

Examples:
  {STUDY} course --quick
  {STUDY} course split=2+2,4+4 --name two-splits
  {STUDY} sweep theta=0.5,0.99 --secs 30 -- --servers 2

Exit codes:
  0                      every run is VALID or QUALIFIED
  1                      a run is INVALID or FAILED, or ssh failed
  2                      wrong usage, or the study has runs of other programs
  130                    interrupted
"""

OF_SERIES = f"""\
Flags of all studies; a flag of a run may stand on either side of --:
  --repetitions COUNT    see above
  --secs SECONDS         seconds that each run measures [default: 10, --quick 2]
  --warmup-secs SECONDS  seconds before the measured ones [default: 2, --quick 1]
  --quick                short runs with few records
  --server-args ARGS     flags for every batchkv-server, in one quoted string; not for stores
  --client-args ARGS     flags for every batchkv-client, in one quoted string
  --bin-dir DIR          runs the programs in DIR and builds nothing
  --pause SECONDS        seconds between two runs [default: 0]
  --run-limit SECONDS    seconds after which a run is stopped as FAILED [default: when it has
                         printed nothing for 120 plus three times its measured seconds]
  --on-failure WHAT      continue or stop after a failed run; compare and knee always stop
  --retry-failed         a resumed study repeats the runs that FAILED
  --dry-run              prints the planned runs' commands and runs none
  --launcher PATH        another run-cluster.sh that executes the runs
  --name NAME            the link to the study's directory. Each call measures anew, unless the
                         study with a given name is unfinished and has the same flags and programs
  --studies DIR          the directory for studies [default: studies, in {_PLACE}]
  --no-report            makes no report at the end
  -h, --help             a summary, or this text"""


def of_series(name: str, text: str, examples: tuple[str, ...], is_short: bool, flags: str = OF_SERIES) -> str:
    """The help of a study in turns. The first paragraph of `text` has its arguments, and the second its summary."""
    arguments, summary, *_ = paragraphs = text.strip().split("\n\n")
    body = [textwrap.fill(summary, 80), "--help explains all arguments."] if is_short else [*paragraphs[1:], flags]
    lines = "\n".join(f"  {STUDY} {name} {words}".rstrip() for words in examples)
    return "\n\n".join([f"Usage: {STUDY} {arguments}", *body, f"Examples:\n{lines}"])
