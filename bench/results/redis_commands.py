"""The section with the server's CPU time for the Redis commands of applications. Each run has a new server."""

from __future__ import annotations

import os
import shlex
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench.launcher.common.errors import LaunchError
from bench.launcher.common.terminal import say
from bench.launcher.programs.names import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY
from bench.results.client_series import output
from bench.results.page import Row, spread
from bench.results.section import Data

SERVER_FLAGS = "--threads 1 --listen 127.0.0.1:0 --resp-listen 127.0.0.1:0"
TLS_FILES = {"--tls-cert": "127.0.0.1.pem", "--tls-key": "127.0.0.1.key", "--tls-ca": "ca.pem", "--auth-file": "users"}
# The roles of the users, by the words that stand for their tokens in flags.
USERS = {"WRITER": "read,write", "READER": "read"}


@dataclass(frozen=True)
class CommandSeries:
    name: str
    flags: str  # of the client
    loads: Mapping[str, str]  # each row's title and further flags, which name the server as HOST
    operations: int = 4_000_000
    rounds: int = 9

    def commands(self) -> list[str]:
        return [f"{CLIENT_BINARY} {self.flags} --no-load --operations {self.operations}"]

    def measure(self, programs: Path, files: Path) -> Data:
        keys = files / "keys"
        admin = str(programs / ADMIN_BINARY)
        output([admin, "certificates", str(keys), "--hosts", "127.0.0.1"])
        tokens = {name: output([admin, "user", "add", name, roles, "--file", str(keys / "users")]).strip() for name, roles in USERS.items()}
        nanos: dict[str, list[float]] = {load: [] for load in self.loads}
        for load in [*self.loads] * self.rounds:
            nanos[load].append(self._server_nanos(programs, keys, tokens, self.loads[load]))
            say(f"{load}: {nanos[load][-1]:.0f} ns")
        return nanos

    def _server_nanos(self, programs: Path, keys: Path, tokens: dict[str, str], flags: str) -> float:
        has_tls = "rediss://" in flags
        server_tls = [f"{flag}={keys / file}" for flag, file in TLS_FILES.items()] * has_tls
        client = [str(programs / CLIENT_BINARY), *shlex.split(self.flags), *[f"--tls-ca={keys / 'ca.pem'}"] * has_tls]
        with subprocess.Popen([programs / SERVER_BINARY, *SERVER_FLAGS.split(), *server_tls], stdout=subprocess.PIPE, text=True) as server:
            try:
                flags = flags.replace("HOST", _redis_address(server)).replace("WRITER", tokens["WRITER"])
                output([*client, *shlex.split(flags.replace("READER", tokens["WRITER"])), "--operations", "1000"])
                before_secs = _cpu_secs(server.pid)
                output([*client, *shlex.split(flags.replace("READER", tokens["READER"])), "--no-load", f"--operations={self.operations}"])
                return 1e9 * (_cpu_secs(server.pid) - before_secs) / self.operations
            finally:
                server.kill()

    def rows(self, data: Data) -> list[Row]:
        first = data[next(iter(self.loads))]
        return [
            {
                "load": load,
                "further flags": f"`{flags}`",
                "server CPU, ns/op": spread(data[load], "{:.0f}".format),
                "median of the paired ratios": f"{median(own / other for own, other in zip(data[load], first)):.2f}",
            }
            for load, flags in self.loads.items()
        ]


def _redis_address(server: subprocess.Popen[str]) -> str:
    for line in server.stdout or ():
        if line.startswith("redis "):
            return line.split()[1]
    raise LaunchError(f"{SERVER_BINARY} did not start: see above")


def _cpu_secs(pid: int) -> float:
    user_ticks, system_ticks = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[11:13]
    return (int(user_ticks) + int(system_ticks)) / os.sysconf("SC_CLK_TCK")
