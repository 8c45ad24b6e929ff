"""The commands and flags of the last release still parse."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

import pytest
from source_trees import output_of
from support import CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, programs_absent

from bench.launcher.command_line import arguments
from bench.launcher.study.grid_studies import arguments as study_arguments

LINES = (CHECKOUT / "tests/data/released-flags.txt").read_text(encoding="utf-8").replace("\n    ", " ").splitlines()
OF_PROGRAMS = dict(line.split(":", 1) for line in LINES if not line.startswith("#"))
# Whole lines, which also pass the checks of values and of combinations.
CHECKED = (
    "server --config /dev/null --no-cluster -port 9000 --servers 2 --server-index 1 --partitions 4 --assignment 0,1,1,0",
    "server --max-memory 64MiB --when-full evict --resp-listen 127.0.0.1:0 --grpc-listen 127.0.0.1:0 --grpc-reflection",
    "server --engine lsm --data-dir data --cache-bytes 64MiB --sync interval:1s",
    "server --cluster --bootstrap --replicas 3 --partitions 16 --reads lease --data-dir data --dead-secs 30",
    "server --cluster --join 127.0.0.1:1 --advertise 127.0.0.1:2 --listen 127.0.0.1:2 --drain-on-exit --drain-secs 60",
    "server --cluster --bootstrap --resp-listen 127.0.0.1:0 --sentinel-listen 127.0.0.1:0 --sentinel-name mymaster",
    "client --target redis://127.0.0.1:1,127.0.0.1:2 --shards modulo --overwrite --fail-on-doubt",
    "client --config /dev/null --verify --no-strict --no-scatter -theta 0.99 -workload YCSB-B -numClients 128 -batchSize 8192",
    "client --mix read=0.5,incr=0.5 --ttl 30s --rate 50000 --arrivals poisson --linger 1ms --ack leader --reads any",
    "client --target redis://127.0.0.1:1 --target-options multi,wait=1 --in-flight 1024 -p recordcount=1000",
    "client -p recordcount=1000 -threads 4 -target 100 -t -s --prop operationcount=10 --table t",
    "client --cache --workload C --client 0/2 --barrier 127.0.0.1:1 --keys user --value-bytes 100..156",
)
# Lines with positional arguments. They fail only because nothing listens and no file exists.
ATTEMPTED = {
    "client": "get k; put k v --ttl 1s; delete k; incr k; incr k -5; append k v; expire k --no-ttl; keys; scan k",
    "admin": "--config /dev/null status; transfer 0 1; drain 1; undrain 1; remove 1; reset-partition 0 1 --from 1; recover-directory;"
    "set replicas 3; pause-moves; resume-moves; rebalance; verify; check-data a; backup b; backup a b; restore a; user remove a --file a",
}
OF_RUNS = (
    "4 4 '-port 9000' '-numClients 128 -batchSize 8192' --hosts-file nodes --ssh-option Port=22 --colocate --placement modulo",
    "--servers 2 --clients 1 --assignment 0,1 --server-args '--threads 1' --client-args '--tasks 1' --local --tls",
    "--replicas 3 --isolate --event '10s kill leader and 15s restart' --event '1s cut 0|rest 2s'",
    "--testbed m510 --placement load --bin-dir bin --logs out --no-plots --details --strict --list-nodes -p recordcount=10",
    "--kubernetes kubectl --tools-image busybox --config /dev/null",
    "--store redis-replicated --down-after-ms 500 --fail-on-doubt",
    f"2 1 --store {shlex.quote(str(CHECKOUT / 'examples/go-store/store.toml'))}",
)
STUDIES = "course record scaling load skew knobs data-sizes durability replication faults elastic kills large-cluster kubernetes honest-runs"
OF_STUDIES = (
    *STUDIES.split(),
    "report course --studies out",
    "sweep theta=0..1.2+0.2 'tasks=1..256*2' split=1+1,2+6 --repetitions 2 --secs 1 --warmup-secs 0 --order-seed 2 --pause 0.5",
    "sweep store=redis,memcached",
    "sweep tasks=1 --run-limit 60 --launcher other.sh --name mine --on-failure stop --file /dev/null",
    "course --server-args '--threads 1' --client-args '--window 1' --quick --retry-failed --dry-run --no-report -- --local",
)
OF_STUDIES_IN_TURNS = {
    "compare": "--rounds=5 --fail-on-regression=3% --fail-on-latency=0.25 --interleaved",
    "idle": "--servers=3 --replicas=3 --partitions=16",
    "knee": "--p99=5ms --quick --repetitions=1 --secs=1 --warmup-secs=0 --name=mine --server-args=--threads=1 --client-args=--audit",
    "replication-cost": "--rounds=1 --secs=1 --programs=bin",
    "stores": "--rounds=1 --no-trials --hosts-file=nodes --ssh-option=Port=22 '--event=3s kill leader' --down-after-ms=500",
}

needs_programs = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)


def help_after(program: Path, *words: str) -> str | None:
    """None if the program refuses one of the words, which it parses before it reaches --help."""
    done = subprocess.run([program, *words, "--help"], capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else None


@needs_programs
@pytest.mark.full
@pytest.mark.parametrize("command", OF_PROGRAMS)
def test_a_program_takes_each_flag(command: str) -> None:
    name, *words = command.split()
    assert help_after(PROGRAMS / name, *words)
    assert not help_after(PROGRAMS / name, *words, "--never-released")
    assert [flag for flag in OF_PROGRAMS[command].split() if not help_after(PROGRAMS / name, *words, flag)] == []


@needs_programs
@pytest.mark.parametrize("flag", ["--engine=other", "--threads=many", "--cluster=3", "--gone"])
def test_a_lost_flag_or_value_is_noticed(flag: str) -> None:
    assert not help_after(PROGRAMS / "batchkv-server", flag)


@needs_programs
@pytest.mark.parametrize("line", CHECKED)
def test_a_whole_line_is_valid(line: str, tmp_path: Path) -> None:
    name, *words = line.split()
    output_of(PROGRAMS / f"batchkv-{name}", *words, "--check", cwd=tmp_path)


@needs_programs
@pytest.mark.full
@pytest.mark.parametrize("name", ATTEMPTED)
def test_commands_take_their_arguments(name: str, tmp_path: Path) -> None:
    for line in ATTEMPTED[name].split(";"):
        output_of(PROGRAMS / f"batchkv-{name}", *line.split(), "--hosts=127.0.0.1:1", cwd=tmp_path, code=1)


@pytest.mark.parametrize("line", OF_RUNS)
def test_the_launcher_takes_its_flags_itself(line: str) -> None:
    assert arguments.parse(shlex.split(line)).passed_on == ()


@pytest.mark.parametrize("line", OF_STUDIES)
def test_a_study_takes_its_flags(line: str) -> None:
    assert study_arguments.parse(shlex.split(line)).command == line.split()[0]


@pytest.mark.parametrize("name", OF_STUDIES_IN_TURNS)
def test_a_study_in_turns_takes_its_flags(name: str) -> None:
    flags = [*shlex.split(OF_STUDIES_IN_TURNS[name]), "--bin-dir=bin", "--studies=out"]
    text = help_after(CHECKOUT / "run-study.sh", name, *flags)
    # argparse checks the values before --help, but not the names.
    assert text and {flag.partition("=")[0] for flag in flags} <= set(text.replace(",", " ").split())
