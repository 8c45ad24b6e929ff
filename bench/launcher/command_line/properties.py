"""Converts YCSB's property files (`-P FILE`) to `-p KEY=VALUE`, since the clients may run on machines without these files.

The syntax is that of `java.util.Properties.load`; the client decides what the properties mean.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import cache
from itertools import pairwise
from pathlib import Path

from bench.launcher.common import text_file
from bench.launcher.common.errors import UsageError
from bench.launcher.common.terminal import warn

FILE_FLAGS = ("-P", "--properties", "-properties", "--property_file")
PAIR_FLAGS = ("-p", "--property", "-property", "--prop")
BLANKS = " \t\f"
PAIR = re.compile(r"((?:\\.|[^\\=: \t\f])*)[ \t\f]*[=:]?[ \t\f]*(.*)")
ESCAPES = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}
# The properties of a database's binding, like db.passwd, must not get into commands and logs. The launcher chooses the store itself.
PRIVATE_KEY = re.compile(r"[._-]|pass|secret|token|credential|auth|key|url|uri|host|^db$", re.IGNORECASE)
# Properties of the load whose keys look private.
PUBLIC_KEYS = ("batch.size", "keyprefix", "zipfian_const", "zipfian_constant", "zipfian.constant")
TLS_FILE_KEYS = ("redis.tls_ca", "redis.tls_cert", "redis.tls_key", "etcd.cacert_file", "etcd.cert_file", "etcd.key_file")
# The properties that the client applies to its --target, or refuses. None is a secret.
BINDING_KEYS = (
    *TLS_FILE_KEYS, "redis.pool_size", "redis.datatype", "redis.network", "redis.mode", "redis.cluster", "redis.read_only",
    "redis.route_by_latency", "redis.route_randomly", "redis.tls_insecure_skip_verify", "memcached.protocol",
    "memcached.objectExpirationTime", "etcd.serializable_reads",
)  # fmt: skip
STORE_KEYS = ("db", "redis.host", "redis.port", "redis.addr", "memcached.hosts", "etcd.endpoints")
# Flags of YCSB and go-ycsb that are short for a property. Without properties, -threads and -target are the client's own.
SHORT_FLAGS = {
    "-threads": "threadcount", "-target": "target", "--target": "target", "-db": "db", "--table": "table",
    "--interval": "measurement.interval",
}  # fmt: skip


def are_given(words: Iterable[str]) -> bool:
    """Whether a command line has properties."""
    return any(word.startswith("-P") or word.partition("=")[0] in FILE_FLAGS + PAIR_FLAGS for word in words)


def split(words: Sequence[str], has_properties: bool = False) -> tuple[list[str], list[str], list[str]]:
    """Sorts words into the names of property files, the `KEY=VALUE` of single properties, and all others.

    `has_properties` says that another part of the command line has some.
    """
    short_flags = SHORT_FLAGS if has_properties or are_given(words) else {}
    files: list[str] = []
    pairs: list[str] = []
    others: list[str] = []
    rest = deque(words)
    while rest:
        word = rest.popleft()
        flag, equals, attached = re.sub(r"^-P(?=[^=])", "-P=", word).partition("=")
        value = attached if equals else next(iter(rest), "")
        is_short = flag in short_flags and "://" not in value
        # A word with blanks holds several flags.
        if not (is_short or flag in FILE_FLAGS + PAIR_FLAGS) or " " in word:
            others.append(word)
            continue
        if not value:
            raise UsageError(f"{flag} needs a value")
        if not equals:
            rest.popleft()
        if is_short:
            pairs.append(f"{short_flags[flag]}={value}")
        else:
            (files if flag in FILE_FLAGS else pairs).append(value)
    return files, pairs, others


def expand(files: list[str], pairs: list[str], locate: Callable[[str], Path], has_target: bool = False) -> tuple[str, ...]:
    """The `-p` words of all properties. Later files win, and single properties win over all files.

    `has_target` says that a flag names a running store. That replaces a binding's address, but its other settings count.
    """
    if not has_target:
        refuse_stores(pairs)
    found = read(files, pairs, locate)
    found |= {key: str(locate(found[key].strip()).absolute()) for key in TLS_FILE_KEYS if has_target and found.get(key, "").strip()}
    public = (*PUBLIC_KEYS, *BINDING_KEYS) if has_target else PUBLIC_KEYS
    # Beside go-ycsb's name of the workload, a client would take the launcher's --threads for go-ycsb's.
    if found.get("workload", "").strip().lower() == "core":
        found["workload"] = "site.ycsb.workloads.CoreWorkload"
    return tuple(word for key, value in found.items() for word in ("-p", _word(key, value, public)))


def read(files: list[str], pairs: list[str], locate: Callable[[str], Path]) -> dict[str, str]:
    """All properties; raises a UsageError."""
    found: dict[str, str] = {}
    for name in files:
        try:
            filed = parse(text_file.read_lossy(locate(name)))
        except (OSError, ValueError) as error:
            raise UsageError(f"-P {name} cannot be read: {error}") from None
        if not filed:
            _warn_empty(name)
        found |= filed
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not equals:
            raise UsageError(f"-p is {pair!r}, but must be KEY=VALUE; -P takes a file")
        found[key.strip()] = value
    return found


@cache
def _warn_empty(name: str) -> None:
    """Once, although a study reads the file for each run."""
    warn(f"-P {name} has no property, so defaults apply")


def spelled_out(words: Sequence[str]) -> list[str]:
    """The words of a command line that has properties, with `-p` in place of YCSB's flags."""
    files, pairs, others = split(words, has_properties=True)
    return [*others, *(word for name in files for word in ("-P", name)), *(word for pair in pairs for word in ("-p", pair))]


def refuse_stores(pairs: list[str]) -> None:
    """Raises a UsageError if a single property names another store than the launcher's. A file may serve many stores."""
    for key, _, value in (pair.partition("=") for pair in pairs):
        if value and key.strip() in STORE_KEYS:
            raise UsageError(f"the property {key} names another store: give its URL with --target, or measure it with batchkv-client")


def value_of(words: Sequence[str], key: str) -> str | None:
    """The value of a property among the `-p` words that `expand` has made."""
    pairs = (pair.partition("=") for flag, pair in pairwise(words) if flag == "-p")
    return {name: value for name, _, value in pairs}.get(key)


def parse(text: str) -> dict[str, str]:
    """The properties of a text whose lines end with a line feed; raises ValueError."""
    found: dict[str, str] = {}
    joined = ""
    # The empty line ends a continuation at the end of the text.
    for number, indented in enumerate([*text.split("\n"), ""], 1):
        line = indented.lstrip(BLANKS)
        if not joined and line[:1] in ("", "#", "!"):
            continue
        if (len(line) - len(line.rstrip("\\"))) % 2:
            joined += line[:-1]
            continue
        key, value = (_unescaped(part, number) for part in PAIR.findall(joined + line)[0])
        found[key], joined = value, ""
    return found


def _unescaped(text: str, line_number: int) -> str:
    def plain(escape: re.Match[str]) -> str:
        if escape[1] == "u":
            raise ValueError(f"in line {line_number}, \\u needs four hexadecimal digits; write \\\\ for a backslash")
        return chr(int(escape[1][1:], 16)) if escape[1][1:] else ESCAPES.get(escape[1], escape[1])

    return re.sub(r"\\(u[0-9A-Fa-f]{4}|.)", plain, text)


def _word(key: str, value: str, public: Sequence[str]) -> str:
    """A word that any shell and locale can carry, and that is no flag. The properties that the client uses are ASCII."""
    value = "" if PRIVATE_KEY.search(key) and key not in public else value.strip()
    return re.sub(r"^-|[^ -~]", "?", f"{key.replace('=', '?')}={value}")
