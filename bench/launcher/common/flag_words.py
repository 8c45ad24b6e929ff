"""Pure: reads flags from the words of a command line, without knowing the program that takes them."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence

from bench.launcher.common.errors import UsageError

# Values by the names of their flags, without dashes.
Settings = dict[str, str]
# The settings whose flags have other names.
NAMES = {
    "numClients": "tasks", "batchSize": "batch-size", "key-style": "keys", "name": "workload",
    "engine": "server engine", "sync": "server sync",
}  # fmt: skip


def flag_value(words: Sequence[str], name: str) -> str | None:
    """The value of a program's flag, which may have one dash; if it is given twice, the last one counts."""
    found = None
    for word, following in zip(words, [*words[1:], ""]):
        flag, equals, value = word.partition("=")
        if flag.startswith("-") and "--" + flag.lstrip("-") == name:
            found = value if equals else following
    return found


def without_flags(args: Sequence[str], flags: Sequence[str]) -> list[str]:
    """The arguments without these flags and their values."""
    kept: list[str] = []
    words = iter(args)
    for word in words:
        flag, equals, _ = word.partition("=")
        if "--" + flag.lstrip("-") not in flags:
            kept.append(word)
        elif not equals:
            next(words, None)
    return kept


def label_of(words: Sequence[str]) -> Settings:
    """The settings that flags of run-cluster.sh or of batchkv-client ask for. The last value of a flag counts."""
    label: Settings = {}
    quoted: Settings = {}
    for word, following in zip(words, [*words[1:], "--end"]):
        if not is_flag(word):
            continue
        name, equals, value = word.lstrip("-").partition("=")
        if name in ("client-args", "server-args"):
            inner = label_of(split(value if equals else following))
            is_servers = {"threads", "reads"} if name == "server-args" else set()
            quoted |= {f"server {key}" if key in is_servers else key: text for key, text in inner.items()}
        elif equals or not is_flag(following):
            value = value if equals else following
            name = "server reads" if (name, value) == ("reads", "lease") else NAMES.get(name, name)
            label[name] = f"{label[name]} {value}" if name in label and name in ("p", "P", "event") else value
        else:
            label[name.removeprefix("no-")] = str(not name.startswith("no-")).lower()
    # The launcher puts the other flags after the quoted ones.
    return quoted | label


def is_flag(word: str) -> bool:
    return re.fullmatch(r"--?[A-Za-z][\w-]*(=.*)?", word, re.DOTALL) is not None


def split(text: str) -> list[str]:
    """The words of a quoted text; raises a UsageError."""
    try:
        return shlex.split(text)
    except ValueError as error:
        raise UsageError(f"{text!r} is not well quoted: {error}") from None


def label_with_quoted(words: Sequence[str]) -> Settings:
    """As `label_of`, also with the flags in a run's third and fourth argument."""
    outer = [word for before, word in zip(["", *words], words) if before not in ("--server-args", "--client-args")]
    quoted = [part for word in outer if re.match(r"--?[\w-]+ ", word) for part in split(word)]
    return label_of(quoted) | label_of(words)
