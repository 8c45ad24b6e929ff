"""Servers with ports for Redis' clients and HTTP, whose logs are kept in files."""

from __future__ import annotations

import json
import os
import random
import re
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

from conformance.deployments import listeners
from support import PROGRAMS, RUN_SECS_MAX, run
from test_redis_clients import Peer, encode

LONE_MEMBER = ("--cluster", "--bootstrap", "--replicas", 1, "--partitions", 1)


def wait_until(what: str, is_so: Callable[[], object]) -> None:
    end = time.monotonic() + RUN_SECS_MAX
    while not is_so():
        assert time.monotonic() < end, f"{what} never came"
        time.sleep(0.05)


def exclusive_address() -> str:
    """Port 0 of a random loopback IP, for a server that restarts at the same address.

    On 127.0.0.1, another test or an outgoing connection could take the port while the server is down.
    """
    octets = (str(random.randint(1, 254)) for _ in range(3))
    return f"127.{'.'.join(octets)}:0"


def catch_up_writes_max(partitions: int) -> int:
    """How often a member of an idle cluster may write each record until it is current.

    Each partition may arrive twice, and a checkpoint may follow each arrival. Two more checkpoints may free disk space.
    """
    return 2 + 2 * partitions + 2


class Server(NamedTuple):
    process: subprocess.Popen[str]
    addresses: dict[str, str]
    log: Path

    @property
    def host(self) -> str:
        return self.addresses["ready"]

    def connect(self, protocol: str = "redis") -> Peer:
        host, _, port = self.addresses[protocol].rpartition(":")
        return Peer((host, int(port)))

    def ask(self, *words: object) -> bytes:
        with closing(self.connect()) as peer:
            return peer.ask(*words)

    def pipeline(self, lines: Iterable[str]) -> list[bytes]:
        commands = [encode(line.encode().split()) for line in lines]
        with closing(self.connect()) as peer:
            peer.send(b"".join(commands))
            return [peer.reply() for _ in commands]

    def http(self) -> HTTPConnection:
        return HTTPConnection(self.addresses["http"].removeprefix("http://"), timeout=RUN_SECS_MAX)

    def wait_for_whole_cluster(self) -> None:
        run("batchkv-admin", "--hosts", self.host, "status", "--wait", RUN_SECS_MAX)

    def has_three_current_replicas(self) -> bool:
        """Whether each partition has three voters that lack no entry. Unlike a whole cluster, they may have full disks."""
        partitions = json.loads(run("batchkv-admin", "--hosts", self.host, "status", "--json"))["partitions"]
        return all([(member["voter"], member["behind_entries"]) for member in partition["members"]] == 3 * [(True, 0)] for partition in partitions)

    def written_bytes(self) -> int:
        """All that it has written to files since its start."""
        return int(re.search(r"wchar: (\d+)", Path(f"/proc/{self.process.pid}/io").read_text())[1])

    def memory_mib(self, field: str = "VmHWM") -> int:
        """By default the peak of its resident size."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(rf"{field}:\s+(\d+)", status)[1]) >> 10

    def is_stopped(self) -> bool:
        return ") T " in Path(f"/proc/{self.process.pid}/stat").read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Servers(ExitStack):
    """Starts servers, and kills them at the end of the block."""

    def __init__(self, directory: Path, program: Path = PROGRAMS / "batchkv-server", ports: tuple = ("resp", "http")) -> None:
        super().__init__()
        self._directory = directory
        self._program = program
        self._ports = [f"--{name}-listen=127.0.0.1:0" for name in ports]
        self._started = 0

    def start(self, *flags: object, listen: str = "127.0.0.1:0", wrapper: Iterable[str] = (), **variables: str) -> Server:
        self._started += 1
        log = self._directory / f"server-{self._started}.log"
        command = [*wrapper, self._program, f"--listen={listen}", *self._ports, *map(str, flags)]
        environment = os.environ | {"RUST_LOG": ""} | variables
        with log.open("w") as errors:
            process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True, env=environment)
        self.enter_context(process)
        self.callback(process.kill)
        return Server(process, listeners(process), log)

    def three(self, *flags: object, replicas: int = 3) -> list[Server]:
        """A whole cluster."""
        first = self.start("--cluster", "--bootstrap", "--replicas", replicas, *flags)
        others = [self.start("--cluster", "--join", first.host, *flags) for _ in range(2)]
        first.wait_for_whole_cluster()
        return [first, *others]
