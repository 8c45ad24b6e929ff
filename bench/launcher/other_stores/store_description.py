"""--store FILE: how to start another store's server. docs/your-store.md has all keys and placeholders.

    name = "mine"
    protocol = "redis"
    command = "./server -listen {host}"
    files = ["server.conf"]
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath
from typing import Any

from bench.launcher.common import config_file
from bench.launcher.common.errors import UsageError
from bench.launcher.other_stores import command_text

PROTOCOLS = ("redis", "memcached", "etcd")
KEYS = ("name", "protocol", "command", "bridge", "files", "options", "ready-secs", "members", "durable", "stale-reads")
PLACEHOLDERS = ("address", "port", "host", "peer", "peer_host", "dir", "results", "threads", "index")
# Only a description with `members` has these.
MEMBER_PLACEHOLDERS = ("peers", "hosts")
BRIDGE_PLACEHOLDERS = ("address", "port", "host", "hosts", "index")
NEEDS_BRIDGE = "A server with another protocol, such as HTTP or an RPC, needs a bridge: see docs/bridges.md"
MEMBERS_MAX = 99
READY_SECS_DEFAULT = 30
READY_SECS_MAX = 3600
# `{{word}}` stands for the text `{word}`, and `${word}` is a shell's.
_PLACEHOLDER = re.compile(r"\{(\{\w+\})\}|(?<!\$)\{(\w+)\}")
_OPTION = re.compile(r"\w[\w=-]*")


@dataclass(frozen=True)
class Replication:
    """How a store's servers hold the same records. `replicated_store` has further placeholders for known stores."""

    members: int
    follower: tuple[str, ...] = ()  # further words for all members after the first
    has_sentinels: bool = False  # one beside each member, at its {peer}; the clients connect to these


@dataclass(frozen=True)
class StoreDescription:
    name: str
    protocol: str
    command: tuple[str, ...]  # its words have placeholders
    files: tuple[str, ...] = ()  # relative to `directory`
    directory: Path | None = None  # None: that of batchkv's programs
    ready_secs: int = READY_SECS_DEFAULT
    threads: int | None = None  # the default of {threads}; None: the node's cores
    options: tuple[str, ...] = ()  # for the clients' --target-options
    has_files_in_memory: bool = False
    replication: Replication | None = None  # None: the servers are shards
    threads_max: int | None = None  # of the default of {threads}
    is_durable: bool = False  # whether acknowledged writes outlast a kill of all servers
    allows_stale_reads: bool = False  # whether a member may answer a get with an old value
    bridge: tuple[str, ...] = ()  # the command beside each client, which speaks `protocol` in place of the servers
    # For a known store: the names that its executable may have. One of them must be in the PATH of each server's node.
    system_program_names: tuple[str, ...] = ()

    def uses(self, *names: str) -> bool:
        return any(name in names for name in placeholders(self.command))

    def words(self, values: Mapping[str, object]) -> list[str]:
        """The command for one server."""
        return filled(self.command, values)


def filled(command: Sequence[str], values: Mapping[str, object]) -> list[str]:
    """Replaces the placeholders. A value never becomes several words."""
    return [_PLACEHOLDER.sub(lambda found: found[1] or str(values[found[2]]), word) for word in command]


def read(path: Path) -> StoreDescription:
    """Adds the files that the commands name; raises a UsageError."""
    table = config_file.load("--store", path)
    try:
        store = parse(table, path.absolute())
        listed = table.get("files", [])
        named = [name for words in (store.command, store.bridge) for name in command_text.named_files(words, path.parent, listed)]
    except UsageError as error:
        raise UsageError(f"--store {path}: {error}") from None
    return replace(store, files=tuple(dict.fromkeys([*store.files, *named])))


def parse(table: dict[str, Any], path: Path) -> StoreDescription:
    """Pure: checks the content of the file at `path`."""
    if unknown := [key for key in table if key not in KEYS]:
        raise UsageError(f"{unknown[0]!r} is no key of a description; allowed are {', '.join(KEYS)}")
    name = table.get("name", path.stem)
    if not isinstance(name, str) or not name.strip() or not name.isprintable():
        raise UsageError(f"name is {name!r}; allowed is a text of one line")
    if table.get("protocol") not in PROTOCOLS:
        raise UsageError(f"protocol is {table.get('protocol', 'missing')}; allowed are {', '.join(PROTOCOLS)}. {NEEDS_BRIDGE}")
    ready_secs = table.get("ready-secs", READY_SECS_DEFAULT)
    if type(ready_secs) is not int or not 1 <= ready_secs <= READY_SECS_MAX:
        raise UsageError(f"ready-secs is {ready_secs!r}; allowed are whole seconds from 1 to {READY_SECS_MAX}")
    command = _command(table.get("command"))
    bridge = _bridge(table["bridge"]) if "bridge" in table else ()
    files = _files(table.get("files", []), command, bridge)
    options = _options(table.get("options", []))
    return StoreDescription(
        name,
        table["protocol"],
        command,
        files,
        path.parent,
        ready_secs,
        options=options,
        replication=_replication(table, command),
        is_durable=_switch(table, "durable"),
        allows_stale_reads=_switch(table, "stale-reads"),
        bridge=bridge,
    )


def _switch(table: dict[str, Any], key: str) -> bool:
    value = table.get(key, False)
    if not isinstance(value, bool):
        raise UsageError(f"{key} is {value!r}; allowed are true and false, without quotes")
    return value


def _replication(table: dict[str, Any], command: Sequence[str]) -> Replication | None:
    if "members" not in table:
        if used := [name for name in placeholders(command) if name in MEMBER_PLACEHOLDERS]:
            raise UsageError(f"{{{used[0]}}} lists the members of a replicated store: add a line like members = 3")
        return None
    members = table["members"]
    if type(members) is not int or not 1 <= members <= MEMBERS_MAX:
        raise UsageError(f"members is {members!r}; allowed are whole numbers from 1 to {MEMBERS_MAX}")
    return Replication(members)


def _options(listed: object) -> tuple[str, ...]:
    """The client knows which options a protocol has, and refuses the others."""
    if not isinstance(listed, list) or not all(isinstance(name, str) and _OPTION.fullmatch(name) for name in listed):
        raise UsageError(f'options is {listed!r}; allowed is a list like ["serial", "text"]')
    return tuple(dict.fromkeys(listed))


def _command(value: object) -> tuple[str, ...]:
    words = _words("command", value, "./server -listen {host}", (*PLACEHOLDERS, *MEMBER_PLACEHOLDERS))
    if not {"port", "host", "hosts"} & set(placeholders(words)):
        raise UsageError("the command must tell the server where to listen: add {host}, or {address} and {port}")
    return tuple(command_text.executable(words))


def _bridge(value: object) -> tuple[str, ...]:
    words = _words("bridge", value, "./bridge -listen {host} -servers {hosts}", BRIDGE_PLACEHOLDERS)
    used = placeholders(words)
    if "port" not in used and "host" not in used:
        raise UsageError("the bridge must be told where to listen: add {host}, or {address} and {port}")
    if "hosts" not in used:
        raise UsageError("the bridge must be told the servers' addresses: add {hosts}")
    return tuple(command_text.executable(words))


def _words(key: str, value: object, example: str, known: Sequence[str]) -> list[str]:
    """The words of the command under this key, whose placeholders must be among the `known` ones."""
    words = command_text.split(value) if isinstance(value, str) else value
    if not words or not isinstance(words, list) or not all(isinstance(word, str) for word in words):
        raise UsageError(f'{key} is {value or "missing or empty"}; allowed are a text like "{example}", and a list of texts')
    if unknown := [name for name in placeholders(words) if name not in known]:
        allowed = ", ".join(f"{{{name}}}" for name in known)
        raise UsageError(f"{{{unknown[0]}}} is no placeholder of the {key}; allowed are {allowed}. Double the braces for plain text")
    return words


def placeholders(words: Sequence[str]) -> list[str]:
    return [name for word in words for _, name in _PLACEHOLDER.findall(word) if name]


def _files(listed: object, *commands: Sequence[str]) -> tuple[str, ...]:
    """A program with a relative path is one of the files."""
    if not isinstance(listed, list) or not all(isinstance(name, str) and name for name in listed):
        raise UsageError(f'files is {listed!r}; allowed is a list like ["server.py", "lib"]')
    own = [program for program in map(command_text.program, commands) if "/" in program and not program.startswith("/")]
    names = [str(PurePosixPath(name)) for name in (*own, *listed)]
    for name in names:
        command_text.check_inside(name)
    return tuple(dict.fromkeys(names))
