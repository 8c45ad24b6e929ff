"""The members of a replicated store: who leads, and whether the others follow."""

from __future__ import annotations

import json
import random
import socket
import subprocess
import urllib.request
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from bench.launcher.cluster import missing, uneven
from bench.launcher.events import find_target
from bench.launcher.plan import ADMIN_BINARY, endpoint

Addresses = dict[int, str]  # by port, which no two members share


class Members(Protocol):
    def __init__(self, ports: Addresses, sentinels: Addresses, programs: Path) -> None: ...

    def leader(self) -> int | None:
        """The port of the member that leads."""

    def are_complete(self) -> bool:
        """Whether all members follow the leader."""


class RedisMembers(Members):
    """Servers with the protocol of Redis, and the sentinels that watch them, if there are any."""

    def __init__(self, ports: Addresses, sentinels: Addresses, programs: Path) -> None:
        self._ports, self._sentinels = ports, sentinels

    def leader(self) -> int | None:
        for port, address in self._ports.items():
            with suppress(OSError, ValueError):
                if "role:master" in redis_reply(address, port, "INFO replication"):
                    return port
        return None

    def are_complete(self) -> bool:
        followers, leader = len(self._ports) - 1, self.leader()
        watched = f"slaves={followers},sentinels={len(self._sentinels)}"
        return (
            leader is not None
            and redis_reply(self._ports[leader], leader, f"WAIT {followers} 100") == f":{followers}"
            and all(watched in redis_reply(address, port, "INFO sentinel") for port, address in self._sentinels.items())
        )


class EtcdMembers(Members):
    def __init__(self, ports: Addresses, sentinels: Addresses, programs: Path) -> None:
        self._ports = ports

    def leader(self) -> int | None:
        # A proxy of the environment does not reach data addresses.
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for port, address in self._ports.items():
            request = urllib.request.Request(f"http://{endpoint(address, port)}/v3/maintenance/status", b"{}")
            with suppress(OSError, ValueError), direct.open(request, timeout=1) as answer:
                status = json.load(answer)
                if status.get("leader") == status["header"]["member_id"]:
                    return port
        return None

    def are_complete(self) -> bool:
        return self.leader() is not None


class BatchkvMembers(Members):
    def __init__(self, ports: Addresses, sentinels: Addresses, programs: Path) -> None:
        self._ports = list(ports)
        self._hosts = tuple(endpoint(address, port) for port, address in ports.items())
        self._ask = [str(programs / ADMIN_BINARY), "--hosts", ",".join(self._hosts), "status", "--json"]

    def _status(self) -> dict:
        """Raises a ValueError if no member answers."""
        output = subprocess.run(self._ask, capture_output=True, text=True, check=False).stdout
        status: dict = json.loads(output)
        return status

    def leader(self) -> int | None:
        """The port of the member that leads the most partitions."""
        found = find_target("leader", self._status(), self._hosts, range(len(self._hosts)), random.Random())
        return self._ports[found]

    def are_complete(self, replicas: int | None = None) -> bool:
        """Whether each partition has a leader and its replicas, by default one on each member, and both are balanced."""
        status = self._status()
        return not missing(status, len(self._ports), replicas or len(self._ports)) and not uneven(status)


def redis_reply(address: str, port: int, command: str) -> str:
    """A Redis server's reply to a command: its text, or its only line."""
    with socket.create_connection((address, port), 1) as connection, connection.makefile("rb") as replies:
        connection.sendall(f"{command}\r\n".encode())
        head = replies.readline().decode().strip()
        return replies.read(int(head[1:])).decode() if head.startswith("$") else head
