"""Converts YCSB's property files (`-P FILE`) to `-p KEY=VALUE`, since the clients may run on machines without these files.

The syntax is that of `java.util.Properties.load`; the client decides what the properties mean.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from pathlib import Path

from bench.launcher import text_file
from bench.launcher.errors import UsageError

FILE_FLAGS = ("-P", "--properties", "-properties")
PAIR_FLAGS = ("-p", "--property", "-property")
BLANKS = " \t\f"
PAIR = re.compile(r"((?:\\.|[^\\=: \t\f])*)[ \t\f]*[=:]?[ \t\f]*(.*)")
ESCAPES = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}
# The client uses no such property. Those of a database's binding, like db.passwd, must not get into commands and logs.
PRIVATE_KEY = re.compile(r"[._-]|pass|secret|token|credential|auth|key|url|uri", re.IGNORECASE)


def split(words: Iterable[str]) -> tuple[list[str], list[str], list[str]]:
    """Sorts words into the names of property files, the `KEY=VALUE` of single properties, and all others."""
    files: list[str] = []
    pairs: list[str] = []
    others: list[str] = []
    rest = iter(words)
    for word in rest:
        flag, equals, attached = re.sub(r"^-P(?=[^=])", "-P=", word).partition("=")
        # A word with blanks holds several flags.
        if flag not in FILE_FLAGS + PAIR_FLAGS or " " in word:
            others.append(word)
        elif value := attached if equals else next(rest, ""):
            (files if flag in FILE_FLAGS else pairs).append(value)
        else:
            raise UsageError(f"{flag} needs a value")
    return files, pairs, others


def expand(files: list[str], pairs: list[str], locate: Callable[[str], Path]) -> tuple[str, ...]:
    """The `-p` words of all properties. Later files win, and single properties win over all files."""
    found: dict[str, str] = {}
    for name in files:
        try:
            found |= parse(text_file.decode_lossy(locate(name).read_bytes()))
        except (OSError, ValueError) as error:
            raise UsageError(f"-P {name} cannot be read: {error}") from None
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not equals:
            raise UsageError(f"-p is {pair!r}, but must be KEY=VALUE; -P takes a file")
        found[key.strip()] = value
    return tuple(word for key, value in found.items() for word in ("-p", _word(key, value)))


def parse(text: str) -> dict[str, str]:
    """The properties of a text whose lines end with a line feed; raises ValueError."""
    found: dict[str, str] = {}
    joined = ""
    # The empty line ends a continuation at the end of the text.
    for number, indented in enumerate([*text.split("\n"), ""], 1):
        line = indented.lstrip(BLANKS)
        if "\0" in line:
            raise ValueError(f"line {number} is not text; save the file as UTF-8")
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


def _word(key: str, value: str) -> str:
    """A word that any shell and locale can carry, and that is no flag. The properties that the client uses are ASCII."""
    value = "" if PRIVATE_KEY.search(key) else value.strip()
    return re.sub(r"^-|[^ -~]", "?", f"{key.replace('=', '?')}={value}")
