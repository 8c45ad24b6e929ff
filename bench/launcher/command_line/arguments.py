"""The command line of run-cluster.sh: checks it and converts it to a Config."""

from __future__ import annotations

import os
import re
import shlex
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.command_line import properties
from bench.launcher.common import config_file
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import Settings, flag_value
from bench.launcher.common.installation import IS_INSTALLED, RUN_NAME
from bench.launcher.faults import events
from bench.launcher.faults.events import Event
from bench.launcher.machines.testbeds import TESTBEDS, Testbed
from bench.launcher.other_stores import known_stores, store_description
from bench.launcher.other_stores.store_description import Replication, StoreDescription

VALUE_FLAGS = (
    "--servers", "--clients", "--replicas", "--server-args", "--client-args", "--hosts-file", "--ssh-option",
    "--bin-dir", "--logs", "--event", "--config", "--kubernetes", "--tools-image", "--placement", "--assignment", "--testbed",
    "--store", "--down-after-ms",
)  # fmt: skip
REPEATABLE = ("--ssh-option", "--event")
SWITCHES = ("--local", "--tls", "--isolate", "--colocate", "--no-plots", "--details", "--strict", "--fail-on-doubt", "--list-nodes", "--help")
PATH_FLAGS = ("--store", "--hosts-file", "--bin-dir", "--config", *properties.FILE_FLAGS)
PLACEMENTS = ("load", "modulo")
# Pairs of flags that exclude each other.
EXCLUSIVE = (
    ("--local", "--hosts-file"), ("--testbed", "--hosts-file"), ("--testbed", "--kubernetes"), ("--colocate", "--kubernetes"),
    ("--colocate", "--isolate"), ("--placement", "--assignment"),
)  # fmt: skip
# The flags that only batchkv's servers take, and those that also another store takes if the launcher starts it.
OF_BATCHKV = ("--replicas", "--tls", "--kubernetes")
OF_STARTED_SERVERS = (
    "--store", "--servers", "--server-args", "--event", "--placement", "--assignment", "--colocate", "--isolate", "--testbed",
)  # fmt: skip
POSITIONALS = ("--servers", "--clients", "--server-args", "--client-args")

# The plan sets these; a second value would make the nodes disagree.
RESERVED_SERVER_FLAGS = (
    "--server-index", "--servers", "--stats-file", "--resources-file",
    "--cluster", "--bootstrap", "--join", "--replicas", "--peer-listen",
)  # fmt: skip
RESERVED_CLIENT_FLAGS = (
    "--hosts",
    "--client",
    "--barrier",
    "--output",
    "--print-settings",
    "--strict",
    "--fail-on-doubt",
)
RESERVED_FLAGS = (*RESERVED_SERVER_FLAGS, *RESERVED_CLIENT_FLAGS, "--listen", "--port")


@dataclass(frozen=True)
class Config:
    """A checked command line. Counts and ports that are `None` are decided once the nodes are known."""

    servers: int | None = None
    clients: int | None = None
    replicas: int | None = None  # None: servers of static partitions
    server_args: tuple[str, ...] = ()
    client_args: tuple[str, ...] = ()
    properties: tuple[str, ...] = ()  # YCSB's, as the `-p` words with which `client_args` begin
    # Flags, each with its value, whose program is not known yet.
    passed_on: tuple[tuple[str, ...], ...] = ()
    events: tuple[Event, ...] = ()
    server_port: int | None = None
    hosts_file: Path | None = None
    local: bool = False
    tls: bool = False
    isolate: bool = False
    colocate: bool = False
    placement: str = PLACEMENTS[0]
    testbed: Testbed | None = None
    ssh_options: tuple[str, ...] = ()
    kubernetes: tuple[str, ...] = ()  # the command that reaches the servers there
    tools_image: str = "busybox"
    bin_dir: Path | None = None
    logs: Path = Path("logs")
    plots: bool = True
    details: bool = False
    strict: bool = False
    list_nodes: bool = False
    help: bool = False
    has_testbed_tasks: bool = False  # the testbed chose the tasks in `client_args`, not the user
    fail_on_doubt: bool = False
    store: StoreDescription | None = None  # started in place of batchkv's servers
    shards: str | None = None  # the clients' --shards for that store; None until it is decided
    target: str | None = None  # the URL or the --hosts of a store that runs already; the clients' flags have it too
    down_after_millis: int = known_stores.DOWN_AFTER_MILLIS
    client_settings: Settings | None = None  # `flags` of the client's --print-settings; None until it has answered

    @property
    def replication(self) -> Replication | None:
        """The replication of another store."""
        return self.store.replication if self.store else None

    @property
    def needs_build(self) -> bool:
        """Whether the run uses the launcher's own programs, and not those of --bin-dir or of a cluster's image."""
        return not (self.bin_dir or self.kubernetes)

    @property
    def has_namespaces(self) -> bool:
        """Whether the nodes are network namespaces of this machine."""
        return self.isolate or self.testbed is not None


def parse(argv: list[str]) -> Config:
    """Converts the words after `run-cluster.sh` to a Config; raises UsageError."""
    values, turned, passed_on = _read(argv)
    switches = {flag for flag, is_on in turned.items() if is_on}
    if "--help" in switches:
        return Config(help=True)
    if "--isolate" in switches and "--hosts-file" in values:
        raise UsageError("--isolate is for servers of this machine: leave --hosts-file out")
    for first, second in EXCLUSIVE:
        if {first, second} <= switches | values.keys():
            raise UsageError(f"{first} and {second} exclude each other: give one of them")
    server_args, port = _take_port(_words("--server-args", values))
    store = _store(values)
    assignment = values.get("--assignment", [])
    if not store:
        server_args += tuple(f"--assignment={owners}" for owners in assignment)
        _refuse("--server-args", server_args, RESERVED_SERVER_FLAGS)
    testbed = _choice("--testbed", values, tuple(TESTBEDS))
    of_properties, client_args, passed_on = _take_properties(_words("--client-args", values), passed_on)
    client_words = [*client_args, *(word for words in passed_on for word in words)]
    target = _take_target(client_words, values)
    _check_other_store(store, target, switches | {flag for flag, given in values.items() if any(given)})
    if target is None:
        _refuse("", tuple(client_words), ("--shards",))
    _refuse("--client-args", client_args, RESERVED_CLIENT_FLAGS)
    for flag, *_ in passed_on:
        if not (target and _name(flag) == "hosts"):
            _refuse("", (flag,), RESERVED_FLAGS)
        if flag in ("--version", "-V"):
            program = "batchkv" if IS_INSTALLED else "target/release/batchkv-server"
            raise UsageError(f"{flag} is no flag of a run: use {program} --version")
    return Config(
        servers=_servers(store, values),
        clients=_count("--clients", values),
        replicas=_count("--replicas", values),
        server_args=server_args,
        client_args=of_properties + client_args,
        properties=of_properties,
        passed_on=tuple(passed_on),
        events=tuple(event for text in values.get("--event", ()) for event in events.parse_all(text)),
        server_port=port,
        hosts_file=_input_path("--hosts-file", values),
        local="--local" in switches,
        tls="--tls" in switches,
        isolate="--isolate" in switches,
        colocate="--colocate" in switches,
        placement=_choice("--placement", values, PLACEMENTS) or PLACEMENTS[0],
        testbed=TESTBEDS[testbed] if testbed else None,
        ssh_options=tuple(values.get("--ssh-option", ())),
        kubernetes=_words("--kubernetes", values),
        tools_image=values.get("--tools-image", ["busybox"])[0],
        bin_dir=_input_path("--bin-dir", values),
        logs=_path("--logs", values) or Path("logs"),
        plots="--no-plots" not in switches,
        details="--details" in switches,
        strict="--strict" in switches,
        fail_on_doubt="--fail-on-doubt" in switches,
        list_nodes="--list-nodes" in switches,
        store=store,
        shards=assignment[0] if store and assignment else None,
        target=target,
        down_after_millis=_count("--down-after-ms", values) or known_stores.DOWN_AFTER_MILLIS,
    )


def _store(values: dict[str, list[str]]) -> StoreDescription | None:
    name = values.get("--store", [known_stores.BATCHKV])[0]
    if name == known_stores.BATCHKV or name in known_stores.KNOWN:
        return known_stores.KNOWN.get(name)
    if name in known_stores.STORES:
        raise UsageError(f"only the study stores takes the name {name}: use --replicas 3")
    path = located(Path(name).expanduser())
    if not path.is_file():
        allowed = ", ".join([known_stores.BATCHKV, *known_stores.KNOWN])
        raise UsageError(f"--store {name!r} is no file; allowed are a description like mine.toml, and {allowed}. A URL belongs to --target")
    return store_description.read(path)


def _servers(store: StoreDescription | None, values: dict[str, list[str]]) -> int | None:
    count = _count("--servers", values)
    if not (store and store.replication):
        return count
    if count not in (None, store.replication.members):
        raise UsageError(f"--servers is {count}, but {store.name} has {store.replication.members}: leave the count out")
    return store.replication.members


def _take_target(client_words: list[str], values: dict[str, list[str]]) -> str | None:
    """The address of a running store. Only with `--servers 0`, which this removes, may it be batchkv's --hosts."""
    target = flag_value(client_words, "--target")
    if target is not None and "://" not in target:
        raise UsageError(f"--target is {target!r}; allowed is a URL like redis://HOST:PORT. YCSB's -target is --rate")
    if values.get("--servers") == ["0"] and (target := target or flag_value(client_words, "--hosts")):
        del values["--servers"]
    return target


def _check_other_store(store: StoreDescription | None, target: str | None, given: set[str]) -> None:
    if "--down-after-ms" in given and not (store and store.replication and store.replication.has_sentinels):
        raise UsageError("--down-after-ms is for sentinels: leave it out, or use --store redis-replicated")
    for flag in (*OF_BATCHKV, *OF_STARTED_SERVERS):
        if target and flag in given:
            raise UsageError(f"{flag} is for servers that {RUN_NAME} starts, but this store runs already: leave one out")
        if store and flag in given and flag in OF_BATCHKV:
            raise UsageError(f"{flag} is for batchkv's servers, not for the store {store.name}: leave one out")


def _read(argv: list[str]) -> tuple[dict[str, list[str]], dict[str, bool], list[tuple[str, ...]]]:
    """The command line, completed with the flags of --config FILE that it does not contain; in the form of `_split`."""
    values, switches, passed_on = _split(argv)
    path = _input_path("--config", values)
    if path is None:
        return values, switches, passed_on
    filed = _split(with_paths_beside(path, config_file.read(path, VALUE_FLAGS, REPEATABLE)))
    args = (_words(flag, values) for flag in ("--client-args", "--server-args"))
    typed = {_name(word) for words in (*passed_on, *args) for word in words if _is_flag(word)}
    left_open = [words for words in filed[2] if _name(words[0]) not in typed]
    return filed[0] | values, filed[1] | switches, left_open + passed_on


def _take_properties(
    client_args: tuple[str, ...], passed_on: list[tuple[str, ...]]
) -> tuple[tuple[str, ...], tuple[str, ...], list[tuple[str, ...]]]:
    """YCSB's properties as `-p` words, and both arguments without them."""
    are_given = properties.are_given([*client_args, *(word for words in passed_on for word in words)])
    files, pairs, others = properties.split(client_args, are_given)
    left: list[tuple[str, ...]] = []
    for words in passed_on:
        more_files, more_pairs, rest = properties.split(words, are_given)
        files, pairs = files + more_files, pairs + more_pairs
        left += [tuple(rest)] if rest else []
    flags = [*others, *(word for words in left for word in words)]
    has_target = any(flag_value(flags, name) for name in ("--target", "--hosts"))
    return properties.expand(files, pairs, lambda name: located(Path(name).expanduser()), has_target), tuple(others), left


def _name(word: str) -> str:
    return word.lstrip("-").partition("=")[0]


def _split(
    argv: list[str],
) -> tuple[dict[str, list[str]], dict[str, bool], list[tuple[str, ...]]]:
    """Sorts words into flag values (positional ones under their flag's name), switches, and words for the programs."""
    values: dict[str, list[str]] = {}
    switches: dict[str, bool] = {}
    positionals: list[str] = []
    passed_on: list[tuple[str, ...]] = []
    words = deque(argv)
    while words:
        word = words.popleft()
        flag, equals, value = _double_dash(word).partition("=")
        if flag in VALUE_FLAGS:
            values.setdefault(flag, []).append(value if equals else _next(words, flag))
        elif flag in SWITCHES and not equals:
            switches[flag] = True
        elif config_file.opposite(flag) in SWITCHES and not equals:
            switches[config_file.opposite(flag)] = False
        elif _is_flag(word) or (equals and flag == "--key-prefix"):  # only that value may have blanks
            # No list contains the flags that take a value: if a flag lacks its value, its program refuses it.
            has_value = not equals and words and not _is_flag(words[0])
            passed_on.append((word, words.popleft()) if has_value else (word,))
        else:
            positionals.append(word)
    _add_positionals(values, positionals)
    for flag, given in values.items():
        if len(given) > 1 and flag not in REPEATABLE:
            raise UsageError(f"{flag} was given more than once: {', '.join(given)}")
    return values, switches, passed_on


def _double_dash(word: str) -> str:
    """Changes one dash to two in a flag of this program."""
    if word == "-h":
        return "--help"
    own = f"-{word}".partition("=")[0] in VALUE_FLAGS + SWITCHES
    return f"-{word}" if own else word


def _is_flag(word: str) -> bool:
    """Whether a word is a single flag: neither a negative number nor several words in one string."""
    return re.fullmatch(r"--?[A-Za-z]\S*", word) is not None


def _next(words: deque[str], flag: str) -> str:
    if not words:
        raise UsageError(f"{flag} needs a value")
    return words.popleft()


def _add_positionals(values: dict[str, list[str]], positionals: list[str]) -> None:
    if len(positionals) > len(POSITIONALS):
        raise UsageError(
            f"unexpected argument {positionals[len(POSITIONALS)]!r}: at most four are allowed, "
            "[servers] [clients] [server_args] [client_args]"
        )
    for flag, value in zip(POSITIONALS, positionals):
        values.setdefault(flag, []).append(value)


def _count(flag: str, values: dict[str, list[str]]) -> int | None:
    if flag not in values:
        return None
    text = values[flag][0]
    if not text.isascii() or not text.isdigit() or int(text) == 0:
        raise UsageError(f"{flag} is {text!r}, but must be a whole number of 1 or more")
    return int(text)


def _choice(flag: str, values: dict[str, list[str]], allowed: tuple[str, ...]) -> str | None:
    if flag not in values:
        return None
    if values[flag][0] not in allowed:
        raise UsageError(f"{flag} is {values[flag][0]!r}; allowed: {', '.join(allowed)}")
    return values[flag][0]


def _path(flag: str, values: dict[str, list[str]]) -> Path | None:
    if flag not in values:
        return None
    if not values[flag][0]:
        raise UsageError(f"{flag} is empty, but must be a path: is a variable not set?")
    return Path(values[flag][0]).expanduser()


def _input_path(flag: str, values: dict[str, list[str]]) -> Path | None:
    path = _path(flag, values)
    return None if path is None else located(path)


def located(path: Path) -> Path:
    """A path in the directory from which the user called the script, unless only the checkout has it. The launcher runs in the checkout."""
    typed = os.environ.get("BATCHKV_CALLED_FROM", "") / path
    return path if os.path.exists(path) and not os.path.exists(typed) else typed


def beside(file: Path, flag: str, value: str) -> str:
    """The value of a flag in a file. A path that `located` does not find may be relative to that file."""
    if flag not in PATH_FLAGS or value in known_stores.STORES or located(Path(value).expanduser()).exists():
        return value
    return str(file.parent / value) if (file.parent / value).exists() else value


def with_paths_beside(file: Path, words: Sequence[str]) -> list[str]:
    found = []
    for before, word in zip(["", *words], words):
        flag, equals, value = word.partition("=")
        found.append(f"{flag}={beside(file, flag, value)}" if equals else beside(file, before, word))
    return found


def _words(flag: str, values: dict[str, list[str]]) -> tuple[str, ...]:
    text = values.get(flag, [""])[0]
    try:
        return tuple(shlex.split(text))
    except ValueError as error:
        raise UsageError(f"{flag} is {text!r}, which is not well quoted: {error}") from None


def _take_port(words: tuple[str, ...]) -> tuple[tuple[str, ...], int | None]:
    """Removes `-port P` and `--listen ADDRESS:P` from the server's flags, and returns the port."""
    rest: list[str] = []
    port: int | None = None
    remaining = deque(words)
    while remaining:
        word = remaining.popleft()
        flag, equals, value = word.partition("=")
        if flag in ("-port", "--port", "-listen", "--listen"):
            if not equals:
                value = _next(remaining, f"{flag} in --server-args")
            port = _port(flag, value)
        else:
            rest.append(word)
    return tuple(rest), port


def _port(flag: str, value: str) -> int:
    digits = value.rpartition(":")[2]
    if not digits.isascii() or not digits.isdigit() or not 1 <= int(digits) <= 65535:
        raise UsageError(f"{flag} is {value!r} in --server-args: its port must be 1 to 65535")
    return int(digits)


def _refuse(flag: str, words: tuple[str, ...], reserved: tuple[str, ...]) -> None:
    for word in words:
        long_form = "-" + word if word.startswith("-") and not word.startswith("--") else word
        if long_form.partition("=")[0] in reserved:
            where = f" in {flag}" if flag else ""
            raise UsageError(f"{word!r}{where} is set by {RUN_NAME} itself: leave it out")
