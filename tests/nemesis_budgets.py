#!/usr/bin/env python3
"""Faults in random order against full servers under heavy writes. No server may exceed its memory, or the manual's formula for the disk.

    sudo .venv/bin/python tests/nemesis_budgets.py --seeds 1..4
    sudo .venv/bin/python tests/nemesis_budgets.py --kinds members --container-mib 1024

Each server has a disk and a control group of its own, and its default limits. Where no group can be made, a flag limits only its records.
A server is killed, hangs, or has its disk filled by another file. Each fault lasts until a container's worth of values is sent.
So does the load during each recovery, and during a backup. The seed also chooses the length of values, --sync and --partitions.
After each fault a cluster must be whole again within a bounded number of written bytes.
At the end no record may be missing, and replicas must be equal. tests/nemesis.py checks histories.
"""

from __future__ import annotations

import argparse
import random
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(CHECKOUT))

from confinement import MIB, Confinement, own_control_group  # noqa: E402
from logged_servers import Server, Servers, catch_up_writes_max, exclusive_address, wait_until  # noqa: E402

from bench.launcher.programs.names import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY  # noqa: E402
from bench.launcher.programs.tools import build  # noqa: E402

KINDS = {
    "members": ("--cluster",),
    "cache-members": ("--cluster", "--when-full=evict"),
    "single": (),
    "dashmap": ("--engine=dashmap",),
    "cache": ("--when-full=evict",),
    "lsm": ("--engine=lsm",),
}
VALUE_BYTES = (500, 4000, 100_000, 1_000_000, 20_000)
# Each thread keeps memory, and a pod without a limit on CPU time has one for each core of its node.
THREADS = 16
SYNCS = ("none", "always")
PARTITIONS = (1, 4, 16)
# A key, and the manual's bytes per record.
OVERHEAD_BYTES = 8 + 32
# A store that is fuller would refuse overwrites.
FULL_SHARE = 0.75
STEP_SECS_MAX = 600


class Scenario(ExitStack):
    """The servers of one seed. Its methods raise AssertionError for a fault of the store."""

    def __init__(self, kind: str, seed: int, container_mib: int, programs: Path, logs: Path) -> None:
        super().__init__()
        self.draw = random.Random(f"budgets {seed}")
        self.container_mib = container_mib
        self.programs = programs
        self.logs = logs
        self.flags = (*KINDS[kind], f"--threads={THREADS}", f"--sync={SYNCS[seed % len(SYNCS)]}")
        self.value_bytes = VALUE_BYTES[seed % len(VALUE_BYTES)]
        self.is_cluster = "--cluster" in self.flags
        self.partitions = PARTITIONS[seed % len(PARTITIONS)]
        self.is_cache = "--when-full=evict" in self.flags
        # As in docs/containers.md and docs/memory.md.
        limit_mib = container_mib * 7 // 8 - 64 - self.is_cluster * min(container_mib // 3, 544)
        record_mib = limit_mib if self.is_cache else int(limit_mib * FULL_SHARE)
        self.formula_mib = (5 if self.is_cluster else 4) * record_mib + 512
        self.record_mib = record_mib
        self.limit_flag = f"--cache-bytes={container_mib // 4}MiB" if kind == "lsm" else f"--max-memory={limit_mib}MiB"
        self.records = record_mib * MIB // (self.value_bytes + OVERHEAD_BYTES)
        self.servers: dict[int, Server] = {}
        self.peak_mib = 0

    def run(self) -> str:
        """Returns the peaks as text."""
        # Only a larger disk can show a peak above the formula. Members with few partitions would use that space, and must do without it.
        is_exact = self.is_cluster and self.partitions < max(PARTITIONS)
        sizes = (self.container_mib, self.formula_mib if is_exact else 2 * self.formula_mib)
        self.places = [self.enter_context(Confinement(self.logs / f"disk-{number}", *sizes)) for number in range(3 if self.is_cluster else 1)]
        self.starter = self.enter_context(Servers(self.logs, self.programs / SERVER_BINARY))
        for number in range(len(self.places)):
            self._start(number)
        self._settle("the start")
        with self._load(is_first=True):
            pass
        faults = [self._kill, self._fill_disk, *([self._hang, self._back_up] if self.is_cluster else [])]
        self.draw.shuffle(faults)
        for fault in faults:
            fault(self.draw.randrange(len(self.places)))
            self._settle(fault.__name__)
        self._check_records()
        disk_mib = max(place.peak_disk_mib for place in self.places)
        return f"memory {self.peak_mib} of {self.container_mib} MiB, disk {disk_mib} of {self.formula_mib} MiB"

    def _start(self, number: int) -> None:
        place = self.places[number]
        flags = [*self.flags, f"--data-dir={place.data}", *([] if place.group else [self.limit_flag])]
        former = self.servers.get(number)
        if self.is_cluster and not former:
            flags += [f"--join={self.servers[0].host}"] if number else ["--bootstrap", f"--partitions={self.partitions}"]
        self.servers[number] = self.starter.start(*flags, listen=former.host if former else exclusive_address(), wrapper=place.wrapper())

    def _command(self, program: str, *words: object, without: int | None = None) -> list[str]:
        hosts = ",".join(server.host for number, server in self.servers.items() if number != without)
        return [str(self.programs / program), "--hosts", hosts, *map(str, words)]

    def _admin(self, *words: object) -> None:
        done = subprocess.run(self._command(ADMIN_BINARY, *words), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    @contextmanager
    def _load(self, is_first: bool = False, without: int | None = None, may_refuse: bool = False) -> Iterator[None]:
        """YCSB-A from the start of the block. Faults may make its run invalid, but most writes must succeed."""
        operations = 2 * self.container_mib * MIB // self.value_bytes
        words = f"--workload=A --chooser=uniform --overwrite --value-bytes={self.value_bytes} --operations={operations}".split()
        # A cluster that evicts makes clients resend the puts that exceed its reserve.
        in_flight_mib = 8 if self.is_cache else 64
        words += ["--warmup-secs=0", f"--secs={2 * STEP_SECS_MAX}", f"--in-flight={in_flight_mib * MIB // self.value_bytes}"]
        words += ["--cache", f"--records={4 * self.records}"] if self.is_cache else [f"--records={self.records}"]
        if self.is_cache or not is_first:
            words.append("--no-load")
        command = self._command(CLIENT_BINARY, *words, without=without)
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as client:
            try:
                yield
                output, _ = client.communicate(timeout=STEP_SECS_MAX)
            finally:
                client.kill()
        with (self.logs / "client.log").open("a") as log:
            log.write(output)
        self._check_peaks("a load", without)
        failed = re.search(r"([\d,]+) operations? refused, ([\d,]+) of unknown outcome", output)
        assert failed, output
        failures = sum(int(count.replace(",", "")) for count in failed.groups())
        assert may_refuse or failures < operations // 4, output

    def _kill(self, victim: int) -> None:
        self._check_peaks("before a kill")
        self.servers[victim].kill()
        if not self.is_cluster:
            self._start(victim)
            return
        with self._load(without=victim):
            pass
        with self._load(without=victim):
            self._start(victim)

    def _hang(self, victim: int) -> None:
        with self._load(without=victim):
            self.servers[victim].process.send_signal(signal.SIGSTOP)
        with self._load():
            self.servers[victim].process.send_signal(signal.SIGCONT)

    def _fill_disk(self, victim: int) -> None:
        with self._load(may_refuse=not self.is_cluster):
            filler = self.places[victim].fill_disk()
        with self._load(may_refuse=not self.is_cluster):
            filler.unlink()

    def _back_up(self, _victim: int) -> None:
        with tempfile.TemporaryDirectory(dir=self.logs) as directory, self._load():
            self._admin("backup", Path(directory) / "backup")

    def _settle(self, moment: str) -> None:
        self._check_peaks(moment)
        if self.is_cluster:
            self._await_whole_cluster(moment)
        wait_until(f"a put after {moment}", lambda: self.servers[0].ask("SET", "last", moment) == b"+OK\r\n")
        self._check_peaks(moment)

    def _await_whole_cluster(self, moment: str) -> None:
        before = {number: server.written_bytes() for number, server in self.servers.items()}
        self._admin("status", "--wait", STEP_SECS_MAX)
        for number, server in self.servers.items():
            written_mib = (server.written_bytes() - before[number]) // MIB
            written_mib_max = catch_up_writes_max(self.partitions) * self.record_mib
            assert written_mib <= written_mib_max, f"{moment}: server {number} wrote {written_mib} MiB in an idle cluster"

    def _check_peaks(self, moment: str, without: int | None = None) -> None:
        for number in self.servers.keys() - {without}:
            server = self.servers[number]
            assert server.process.poll() is None, f"{moment}: server {number} has ended with {server.process.returncode}: see {server.log}"
            self.peak_mib = max(self.peak_mib, server.memory_mib())
            assert self.peak_mib <= self.container_mib, f"{moment}: server {number} had {self.peak_mib} MiB"
            disk_mib = self.places[number].peak_disk_mib
            assert disk_mib <= self.formula_mib, f"{moment}: the files of server {number} had {disk_mib} of {self.formula_mib} MiB"

    def _check_records(self) -> None:
        if self.is_cluster:
            self._admin("verify")
        found = int(self.servers[0].ask("DBSIZE")[1:])
        assert found > (self.records // 2 if self.is_cache else self.records), f"{found} of {self.records} records are left"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", default="1..2", help="FIRST..BEHIND")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--container-mib", type=int, default=256, help="the memory of each server; at least 256")
    parser.add_argument("--bin-dir", type=Path, help="programs that are not to be built")
    parser.add_argument("--logs", type=Path, default=CHECKOUT / "logs", help="gets a directory for each scenario, with its disks")
    args = parser.parse_args()
    programs = (args.bin_dir or build((SERVER_BINARY, CLIENT_BINARY, ADMIN_BINARY))).resolve()
    args.logs.mkdir(exist_ok=True)
    if not own_control_group():
        print("no control group of version 1 can be made: a flag limits the records, and nothing else", file=sys.stderr)
    has_failed = False
    for seed in range(*map(int, args.seeds.split(".."))):
        for kind in args.kinds:
            logs = Path(tempfile.mkdtemp(prefix=f"budgets-{kind}-{seed}-", dir=args.logs.resolve()))
            try:
                with Scenario(kind, seed, args.container_mib, programs, logs) as scenario:
                    print(f"seed {seed}, {kind}: {scenario.run()}", flush=True)
            except AssertionError as fault:
                has_failed = True
                print(f"seed {seed}, {kind}: FAILED: {fault}; logs are in {logs}", flush=True)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
