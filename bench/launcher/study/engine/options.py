"""The flags that all studies have, and the division of a command line between a study and its runs."""

from __future__ import annotations

import difflib
import re
from collections import deque
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from fractions import Fraction
from functools import partial
from pathlib import Path
from typing import Any

from bench.launcher.command_line.arguments import PATH_FLAGS, REPEATABLE, VALUE_FLAGS, located
from bench.launcher.command_line.arguments import SWITCHES as RUN_SWITCHES
from bench.launcher.common import config_file, installation
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import is_flag

COUNTS = {"": 1, "k": 10**3, "K": 10**3, "M": 10**6, "G": 10**9, "T": 10**12}
DAY = 86_400
SECONDS = {
    "": 1, "s": 1, "sec": 1, "secs": 1, "m": 60, "min": 60, "h": 3600,
    "ms": Fraction(1, 10**3), "us": Fraction(1, 10**6), "µs": Fraction(1, 10**6), "ns": Fraction(1, 10**9),
}  # fmt: skip
# The flags with a number: its units, its least and its greatest value, and whether it is whole.
NUMBERS: dict[str, tuple[dict[str, Any], float, float, bool]] = {
    "--repetitions": (COUNTS, 1, 1000, True),
    "--secs": (SECONDS, 1, DAY, True),
    "--warmup-secs": (SECONDS, 0, 3600, True),
    "--order-seed": (COUNTS, 0, 2**64 - 1, True),
    **dict.fromkeys(("--servers", "--replicas", "--partitions"), (COUNTS, 1, 1 << 16, True)),
    "--down-after-ms": (COUNTS, 1, 10**9, True),
    "--pause": (SECONDS, 0, DAY, False),
    "--run-limit": (SECONDS, 0.1, 7 * DAY, False),
}
PATHS = ("--file", "--launcher", "--studies", "--bin-dir", "--hosts-file")
SWITCHES = ("--quick", "--retry-failed", "--dry-run", "--no-report", "--help", "-h")
# The flags of the client and of the server that take no value. Each has an opposite with `no-`.
# A study divides its command line before the build, so it cannot ask the programs.
PROGRAM_SWITCHES = (
    "allow-public", "audit", "bootstrap", "cache", "check", "cluster", "dedup-answers", "drain-on-exit",
    "grpc-reflection", "load", "overwrite", "print-settings", "resp-single-key-transactions", "s", "scatter",
    "server-time", "shares-machine", "t", "verify",
)  # fmt: skip
# An unknown flag that is this similar to one of the study is a typing error, and no flag of a run.
SIMILARITY_MIN = 0.85
QUICK_RECORDS = 100_000

# A study's flags, each with the function that converts its value. A switch has none.
Flags = Mapping[str, Callable[[str], Any] | None]


@dataclass(frozen=True)
class Options:
    """Flags have their own names. Those that are None depend on the study."""

    command: str
    launcher_args: list[str] = field(default_factory=list)
    quick: bool = False
    name: str | None = None
    repetitions: int | None = None
    secs: int | None = None
    warmup_secs: int | None = None
    server_args: str | None = None
    client_args: str = ""
    pause: float | None = None
    run_limit: float | None = None
    on_failure: str = "continue"
    retry_failed: bool = False
    dry_run: bool = False
    no_report: bool = False
    launcher: Path | None = None
    studies: Path = installation.WORKING_DIRECTORY / "studies"


def convert(flag: str, text: str) -> Any:  # noqa: ANN401 (the type depends on the flag)
    """The value of a flag; raises UsageError."""
    if flag in PATHS:
        if not text:
            raise UsageError(f"{flag} is empty, but must be a path: is a variable not set?")
        return located(Path(text).expanduser()).absolute() if flag in PATH_FLAGS else Path(text).expanduser().absolute()
    if flag == "--name":
        return check_name(text)
    if flag == "--on-failure" and text not in ("continue", "stop"):
        raise UsageError(f"{flag} is {text!r}; allowed are continue and stop")
    return _number(flag, text) if flag in NUMBERS else text


def with_values(*flags: str) -> dict[str, Callable[[str], Any] | None]:
    return {flag: partial(convert, flag) for flag in flags}


COMMON = dict.fromkeys(SWITCHES) | with_values(
    "--repetitions", "--secs", "--warmup-secs", "--server-args", "--client-args", "--pause", "--run-limit",
    "--on-failure", "--launcher", "--name", "--studies",
)  # fmt: skip
# The common flags that no run of our launcher takes.
STUDY_ONLY = COMMON.keys() - {"--secs", "--warmup-secs", "--server-args", "--client-args", "--help"}


def split(
    argv: list[str], known: Flags, after_dashes: Collection[str] = (), has_quoted_operands: bool = False
) -> tuple[dict[str, Any], list[str], list[str]]:
    """The values of the study's flags, its other words, and the flags of each run. Raises a UsageError.

    After `--`, only the flags `after_dashes` are the study's. A quoted operand, like '--engine lsm', has a blank.
    """
    values: dict[str, Any] = {}
    operands: list[str] = []
    run_flags: list[str] = []
    words = deque(argv)
    while words and (word := words.popleft()) != "--":
        name = word.partition("=")[0]
        is_quoted = has_quoted_operands and " " in word and name not in (*PATHS, "--name")
        if is_quoted or not word.startswith("-"):
            operands.append(word)
        elif flag := _own_flag(name, known):
            _take(flag, word, words, known, values)
        elif config_file.opposite(f"--{name.lstrip('-')}") in known:
            values.pop(config_file.opposite(f"--{name.lstrip('-')}"), None)
        else:
            run_flags += [word, words.popleft()] if _has_value(word, words) else [word]
    while words:
        word = words.popleft()
        flag = "--" + word.lstrip("-").partition("=")[0]
        if word.startswith("-") and flag in after_dashes:
            _take(flag, word, words, known, values)
        elif word.startswith("--") and flag in STUDY_ONLY and "--launcher" not in values:
            raise UsageError(f"{flag} is a flag of the study, and none of a run: put it before --")
        else:
            run_flags.append(word)
    return values, operands, run_flags


def _own_flag(name: str, known: Flags) -> str | None:
    """The study's flag with this name, which may have one dash or be shortened. None for a flag of a run."""
    flag = name if name == "-h" else f"--{name.lstrip('-')}"
    if flag in known:
        return flag
    completions = {each for each in known if len(name) > 4 and each.startswith(name)}
    if len(completions) == 1:
        return completions.pop()
    for nearest in difflib.get_close_matches(flag, known, n=1, cutoff=SIMILARITY_MIN):
        if config_file.opposite(flag) not in known:
            raise UsageError(f"{name!r} is no flag of a study: the nearest is {nearest}")
    return None


def _take(flag: str, word: str, words: deque[str], known: Flags, values: dict[str, Any]) -> None:
    """Of several values the last counts, unless a run also takes the flag several times."""
    _, equals, text = word.partition("=")
    read = known[flag]
    if read is None and equals:
        raise UsageError(f"{flag} takes no value, but got {text!r}")
    if read and not equals and not words:
        raise UsageError(f"{flag} needs a value")
    value = read(text if equals else words.popleft()) if read else True
    values[flag] = [*values.get(flag, ()), value] if flag in REPEATABLE else value


def _has_value(word: str, following: deque[str]) -> bool:
    """Whether the next word is the value of this flag of a run, and no operand of the study."""
    name = word.lstrip("-")
    if "=" in word or re.match(r"-P.", word) or not following or following[0] == "--":
        return False
    if f"--{name}" in VALUE_FLAGS:
        return True
    switches = {each.removeprefix("--").removeprefix("no-") for each in (*RUN_SWITCHES, *PROGRAM_SWITCHES)}
    return name.removeprefix("no-") not in switches and not is_flag(following[0])


def fields(values: Mapping[str, Any]) -> dict[str, Any]:
    return {flag.removeprefix("--").replace("-", "_"): value for flag, value in values.items()}


def _number(flag: str, text: str) -> int | float:
    units, least, most, is_whole = NUMBERS[flag]
    form = re.fullmatch(r"(\d+(?:_+\d+)*(?:\.\d+)?|\.\d+)([eE][+-]?\d{1,3})?\s*([a-zA-Zµ]*)", text, re.ASCII)
    if form and form[3] in units:
        number = Fraction(form[1].replace("_", "") + (form[2] or "")) * units[form[3]]
        if Fraction(str(least)) <= number <= most and (number.denominator == 1 or not is_whole):
            return int(number) if is_whole else float(number)
    what, like = ("numbers", "128, 1e6 or 8k") if units is COUNTS else ("seconds", "30, 30s or 2m")
    raise UsageError(
        f"{flag} is {text!r}; allowed are {'whole ' * is_whole}{what} from {least} to {most}, written like {like}"
    )


def check_name(name: str) -> str:
    """Raises a UsageError if a study's name is not that of one directory."""
    if name in ("", ".", "..") or "/" in name:
        raise UsageError(f"--name {name!r}: allowed is the name of one directory")
    return name
