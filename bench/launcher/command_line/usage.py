"""The texts of run-cluster.sh's -h and --help."""

from bench.launcher.common.installation import RUN

SHORT = f"""\
Usage: {RUN} [servers] [clients] [server_args] [client_args] [flags]

Runs batchkv's benchmark, and writes logs/latest/report.html.
On CloudLab it uses the experiment's nodes, elsewhere this machine.

Main flags:
  --servers N, --clients N  programs to start (half of the nodes each, or 1)
  --colocate                every node runs a server and a client
  --replicas R              a replicated cluster
  --store FILE              your own store, or redis, memcached and others
  --hosts-file FILE         machines to use over ssh, one per line
  --testbed m510            rehearse eight m510 on this machine; needs root
  --event '10s kill 0'      a fault during the run; --replicas 3 survives it
  --workload NAME           YCSB workload, A to F (B)
  --secs SECONDS            length of the measured window (30)
  --details                 print the whole summary

Other flags go to batchkv-client, or to batchkv-server if only it has them.
--help has all flags and examples.
"""

FULL = f"""\
Usage: {RUN} [servers] [clients] [server_args] [client_args] [flags]

Starts batchkv's servers and clients, and writes results, plots and report.html to
logs/latest/. Without flags: the nodes of this CloudLab experiment, half of them servers; elsewhere
one server and one client on this machine. A checkout builds the programs first.

Servers and clients:
  --servers N          servers to start; they run on the first nodes
  --clients N          clients to start; they run on the nodes after the servers
  --colocate           every node runs a server and a client, each with half of its cores; with
                       --servers and --clients both run on the first nodes
  --placement HOW      how servers outside a cluster share the partitions. load (the default):
                       balanced by the workload's load, with --dedup-answers by its bytes.
                       modulo: server p mod N owns partition p
  --assignment OWNERS  the server of each partition instead, like 0,1,1,0
  --replicas R         the servers are a replicated cluster: each partition is on R of them; without
                       counts at least R servers, as long as a node remains for a client
  --server-args ARGS   flags for every batchkv-server, in one shell-quoted string; of -port and
                       --listen only the port counts, the address is always the node's own
  --client-args ARGS   flags for every batchkv-client, in one shell-quoted string

Another store:
  --store FILE         starts the servers that this description has, and shards the keys over them;
                       --server-args follow its command. These need no file: batchkv, batchkv-resp,
                       redis, valkey, kvrocks, garnet, memcached, etcd. A description has the lines
                         protocol = "redis"
                         command = "./server --bind {{address}} --port {{port}}"
                       With members = 3 the servers are replicas in place of shards, as are those
                       of redis-replicated and the like. Servers with a protocol of their own need
                         bridge = "./bridge -listen {{host}} -servers {{hosts}}"
                       which runs beside each client: see docs/bridges.md
  --down-after-ms MS   the timeout after which their sentinels fail over (default: 5000)
  --target URL         a store that runs already, like redis://kv:6379; all nodes are clients. For a
                       running batchkv write --servers 0 --hosts HOST:PORT,...

All other flags go to every client; batchkv-client --help explains them. A flag that only servers
accept, such as --reads lease, goes to every server. YCSB's property files work as in
-P workloads/workloadb -p recordcount=1000000; only this machine needs them.

Faults, in the measured window; events.csv, the plots and the report show their effects:
  --event 'TIME WHAT'  repeatable, or joined by `and`. TIME is 10s, 500ms or plain seconds from the
                       start of the measured window. WHAT is kill T, stop T (SIGTERM), restart [T],
                       pause T SECS, transfer, add (one more server joins), drain T (its partitions
                       move, then it stops), cut A|B [SECS], cut A>B [SECS], slow T BYTES_PER_SEC or
                       heal. T is a server's number, leader, follower, directory (its leader) or
                       random. A and B are comma-separated targets or clients (client0), or `rest`
                       for all other servers
  --isolate            run each local program in its own network namespace, so that events can cut
                       and slow links. Needs root or user namespaces; remote nodes need root

Where:
  --hosts-file FILE    nodes to use, one per line: [user@]name[:ssh_port] [data_address]
  --local              run on this machine, even on CloudLab
  --testbed m510       rehearse eight m510 on this machine: network namespaces whose links are 200
                       times slower than 10 GbE. Only the links are emulated. Needs root
  --tls                use TLS for all connections, with a certificate and a user made for the run
  --ssh-option OPTION  one more `-o OPTION` for ssh; may be given several times
  --kubernetes KUBECTL the servers that deploy/kubernetes started; KUBECTL is the command that
                       reaches them, like kubectl or 'kubectl --context C --namespace N'. --servers
                       is the number of pods during the run, and events are stop T, restart (all,
                       one after the other) and drain T (the last)
  --tools-image IMAGE  with --kubernetes: an image with tar and sleep, for a second container in the
                       client's pod (default: busybox)

Input and output:
  --config FILE        flags from a TOML file whose keys are their names, `events` a list; the
                       command line wins
  --bin-dir DIR        run the programs in DIR, which must have this version, and build nothing
  --logs DIR           directory for the results (default: logs)
  --no-plots           skip the plots and the report
  --details            print the whole summary: latency in parts, servers, nodes, every check
  --strict             exit with 3 when the run is only QUALIFIED
  --fail-on-doubt      exit with 3 when a figure is in doubt; a shared machine is no doubt
  --list-nodes         print the machines that would be used, one per line, and do nothing else;
                       prints nothing if all programs would run on this machine
  -h, --help           a summary, or this text

Environment:
  BATCHKV_TMPDIR       the nodes' directory for copied programs and files (default: /tmp)

Examples:
  {RUN} --workload A --secs 60 --theta 0.9
  {RUN} 4 4 "" "-numClients 128 -batchSize 8192"
  {RUN} --replicas 3 --event '10s kill leader' --event '15s restart'

Exit codes: 0 the run's verdict is VALID or QUALIFIED, 1 INVALID or failed, 2 wrong usage,
3 QUALIFIED with --strict, or a doubt with --fail-on-doubt.
"""
