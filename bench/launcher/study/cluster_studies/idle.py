"""idle [flags]

Starts a cluster without load on this machine. Measures its start, and then the CPU time and memory
of its idle servers.
"""

from __future__ import annotations

import os
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.signals import postponed
from bench.launcher.common.terminal import say
from bench.launcher.deployments.cluster_admin import Cluster, missing, uneven
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import shell_for
from bench.launcher.programs import tools, versions
from bench.launcher.programs.names import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY
from bench.launcher.study.engine import logout, options, progress, usage
from bench.launcher.study.engine.series import Series
from bench.launcher.study.engine.time_limit import Terminated

IDLE_SECS = 10
# The time limit for a cluster to spread its partitions.
SPREAD_SECS = 120
FLAGS_HELP = """\
Flags:
  --servers COUNT        servers of the cluster [default: 3]
  --replicas COUNT       replicas of each partition [default: 3]
  --partitions COUNT     partitions of the cluster, a power of two [default: 16]
  --bin-dir DIR          runs the programs in DIR and builds nothing
  --studies DIR          has no effect, because this command writes no file"""
COUNTS = {"--servers": 3, "--replicas": 3, "--partitions": 16}


def main(argv: list[str]) -> int:
    known = dict.fromkeys(("-h", "--help")) | options.with_values(*COUNTS, "--bin-dir", "--studies")
    values, operands, run_flags = options.split(argv, known)
    if "-h" in values or "--help" in values:
        say(usage.of_series("idle", __doc__ or "", ("",), "-h" in values, FLAGS_HELP))
        return 0
    if refused := [*run_flags, *operands]:
        raise UsageError(f"idle makes no run, so it takes no {refused[0]}: see --help")
    servers, replicas, partitions = (values.get(flag, default) for flag, default in COUNTS.items())
    logout.announce(progress.duration(IDLE_SECS + servers))
    programs = values.get("--bin-dir")
    if programs:
        versions.check_bin_dir(programs, (SERVER_BINARY, ADMIN_BINARY))
    else:
        programs = tools.own_programs((SERVER_BINARY, CLIENT_BINARY, ADMIN_BINARY))
    try:
        say(measure(programs, servers, replicas, "--partitions", str(partitions)))
    except Terminated:
        return Series.terminated_code
    return 0


def measure(programs: Path, servers: int, replicas: int, *founding: str) -> str:
    """The figures in one line; `founding` are further flags of the first server. Raises LaunchError."""
    began = time.monotonic()
    with ExitStack() as running:
        first = _start(running, programs, ["--bootstrap", "--replicas", str(replicas), *founding])
        joined = [_start(running, programs, ["--join", f"127.0.0.1:{first[1]}"]) for _ in range(servers - 1)]
        pids, ports = zip(first, *joined)
        started = time.monotonic()
        hosts = tuple(f"127.0.0.1:{port}" for port in ports)
        cluster = Cluster(shell_for(Node(0, "server", None), ()), str(programs / ADMIN_BINARY), hosts, servers, replicas)
        while missing(status := cluster.status(), servers, replicas) or uneven(status):
            if time.monotonic() - started > SPREAD_SECS:
                raise LaunchError(f"the partitions were not spread evenly within {SPREAD_SECS} s")
            time.sleep(0.1)
        spread = time.monotonic()
        before = sum(map(cpu_secs, pids))
        time.sleep(IDLE_SECS)
        cores = (sum(map(cpu_secs, pids)) - before) / IDLE_SECS
        pages = max(int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in pids)
    return (
        f"{servers} servers, {replicas} replicas: started in {started - began:.1f} s, spread {spread - started:.1f} s later; "
        f"idle they use {cores:.1%} of a core, each {cores / servers:.2%} and at most {pages * os.sysconf('SC_PAGE_SIZE') >> 20} MiB"
    )


def _start(running: ExitStack, programs: Path, flags: list[str]) -> tuple[int, int]:
    """Starts a server that ends with `running`. Returns its process id and its port once it is ready."""
    command = [str(programs / SERVER_BINARY), "--cluster", *flags, "--listen", "127.0.0.1:0"]
    with postponed():
        process = running.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True))
        running.callback(process.kill)
    for line in process.stdout or ():
        if line.startswith("ready "):
            return process.pid, int(line.split()[1].rpartition(":")[2])
    raise LaunchError(f"`{' '.join(command)}` ended with exit code {process.wait()} before it was ready")


def cpu_secs(pid: int) -> float:
    """The CPU time that a process has used."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:13])) / os.sysconf("SC_CLK_TCK")
