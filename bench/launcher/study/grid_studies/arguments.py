"""The command line of run-study.sh, and study files.

    title = "Batches and tasks"                 # flags under the names that they have on the command line
    repetitions = 5
    launcher-args = ["--hosts-file", "nodes"]
    [axes]
    batch-size = "64..16384*2"
    tasks = [1, 8, 128]
"""

from __future__ import annotations

import re
from collections import deque
from dataclasses import dataclass, field
from fractions import Fraction
from pathlib import Path
from typing import Any

from bench.launcher.common import config_file, installation
from bench.launcher.common.errors import UsageError
from bench.launcher.study.engine import usage
from bench.launcher.study.grid_studies.axes import COUNTS, Axes, Value, checked, parse_axes, parse_value, parse_values

# The value of a flag.
Setting = str | int | float | Path

USAGE = usage.FULL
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
    "--pause": (SECONDS, 0, DAY, False),
    "--run-limit": (SECONDS, 0.1, 7 * DAY, False),
}
PATHS = ("--file", "--launcher", "--studies")
TEXTS = ("--name", "--server-args", "--client-args", "--on-failure")
SWITCHES = ("--quick", "--retry-failed", "--dry-run", "--no-report", "--help")
COMMANDS = (
    "scaling", "load", "skew", "replication", "faults", "elastic", "kubernetes", "knobs", "data-sizes", "honest-runs", "kills",
    "large-cluster", "record", "course", "sweep", "durability", "report",
)  # fmt: skip
# The flags that these commands take; all others take every flag.
FEW_FLAGS = {"durability": {"--quick", "--launcher", "--studies"}, "report": {"--launcher", "--studies"}}
# The keys of a study file that are flags.
FILED = ("--name", "--repetitions", "--secs", "--warmup-secs", "--order-seed", "--server-args", "--client-args")


@dataclass(frozen=True)
class Arguments:
    """A checked command line, completed with the study file that it names. Flags have their own names; those that are None
    depend on the study.
    """

    command: str
    study: str = ""  # of `report`
    axes: Axes = field(default_factory=dict)
    launcher_args: list[str] = field(default_factory=list)
    title: str | None = None
    quick: bool = False
    name: str | None = None
    repetitions: int | None = None
    secs: int | None = None
    warmup_secs: int | None = None
    order_seed: int = 1
    server_args: str | None = None
    client_args: str = ""
    file: Path | None = None
    pause: float = 1.0
    run_limit: float | None = None
    on_failure: str = "continue"
    retry_failed: bool = False
    dry_run: bool = False
    no_report: bool = False
    launcher: Path | None = None
    studies: Path = installation.WORKING_DIRECTORY / "studies"


def _fields(flags: dict[str, Setting]) -> dict[str, Any]:
    return {flag.removeprefix("--").replace("-", "_"): value for flag, value in flags.items()}


def parse(argv: list[str]) -> Arguments:
    """Converts the words after `run-study.sh`; raises UsageError."""
    at = argv.index("--") if "--" in argv else len(argv)
    flags, positionals = _split(argv[:at])
    if "--help" in flags or positionals[:1] == ["help"]:
        return Arguments("short-help" if "-h" in argv[:at] else "help")
    command, *rest = positionals or [""]
    if command not in COMMANDS:
        named = f"{command!r} is no study" if command else "no study is named"
        raise UsageError(f"{named}; allowed are {', '.join(COMMANDS)}, and commands such as compare: see --help")
    for flag in flags.keys() - FEW_FLAGS.get(command, flags.keys()):
        raise UsageError(f"{command} takes no {flag}")
    if command == "report":
        if len(rest) != 1:
            raise UsageError("report takes the name of one study")
        return Arguments(command, check_name(rest[0]), **_fields(flags))
    axes, launcher_args = parse_axes(rest), argv[at + 1 :]
    title = None
    if "--file" in flags:
        if command != "sweep":
            raise UsageError("--file is for the study sweep")
        filed = _read_file(Path(str(flags["--file"])))
        axes, flags, launcher_args = filed.axes | axes, filed.flags | flags, filed.launcher_args + launcher_args
        title = filed.title
    return Arguments(command, axes=axes, launcher_args=launcher_args, title=title, **_fields(flags))


def _split(argv: list[str]) -> tuple[dict[str, Setting], list[str]]:
    """The flags and the other words. Flags may have one dash, and the last of several values counts."""
    flags: dict[str, Setting] = {}
    positionals: list[str] = []
    words = deque(argv)
    while words:
        word = words.popleft()
        name, equals, value = word.partition("=")
        flag = "--help" if name == "-h" else f"--{name.lstrip('-')}"
        if not word.startswith("-"):
            positionals.append(word)
        elif flag in (*NUMBERS, *PATHS, *TEXTS):
            if not equals and not words:
                raise UsageError(f"{flag} needs a value")
            flags[flag] = convert(flag, value if equals else words.popleft())
        elif flag in SWITCHES and not equals:
            flags[flag] = True
        elif config_file.opposite(flag) in SWITCHES and not equals:
            flags.pop(config_file.opposite(flag), None)
        else:
            raise UsageError(f"{word!r} is no flag of a study: see --help, or put a flag of {installation.RUN_NAME} after `--`")
    return flags, positionals


def convert(flag: str, text: str) -> Setting:
    """The value of a flag; raises UsageError."""
    if flag in PATHS:
        if not text:
            raise UsageError(f"{flag} is empty, but must be a path: is a variable not set?")
        return Path(text).expanduser().absolute()
    if flag == "--name":
        return check_name(text)
    if flag == "--on-failure" and text not in ("continue", "stop"):
        raise UsageError(f"{flag} is {text!r}; allowed are continue and stop")
    return _number(flag, text) if flag in NUMBERS else text


def _number(flag: str, text: str) -> int | float:
    units, least, most, is_whole = NUMBERS[flag]
    form = re.fullmatch(r"(\d+(?:_+\d+)*(?:\.\d+)?|\.\d+)([eE][+-]?\d{1,3})?\s*([a-zA-Zµ]*)", text, re.ASCII)
    if form and form[3] in units:
        number = Fraction(form[1].replace("_", "") + (form[2] or "")) * units[form[3]]
        if least <= number <= most and (number.denominator == 1 or not is_whole):
            return int(number) if is_whole else float(number)
    what, like = ("numbers", "128, 1e6 or 8k") if units is COUNTS else ("seconds", "30, 30s or 2m")
    raise UsageError(f"{flag} is {text!r}; allowed are {'whole ' * is_whole}{what} from {least} to {most}, written like {like}")


def check_name(name: str) -> str:
    """Raises a UsageError if a study's name is not that of one directory."""
    if name in ("", ".", "..") or "/" in name:
        raise UsageError(f"--name {name!r}: allowed is the name of one directory")
    return name


@dataclass(frozen=True)
class StudyFile:
    """The content of a study file."""

    title: str | None
    axes: Axes
    flags: dict[str, Setting]
    launcher_args: list[str]


def _read_file(path: Path) -> StudyFile:
    table = config_file.load("--file", path)
    try:
        axes = {name: _values(name, values) for name, values in table.pop("axes", {}).items()}
        title, launcher_args = table.pop("title", None), table.pop("launcher-args", [])
        if not isinstance(launcher_args, list) or not isinstance(title, (str, type(None))):
            raise UsageError("title is a text, and launcher-args a list of texts")
        for name in table:
            if f"--{name}" not in FILED:
                allowed = ", ".join(("title", *(flag.removeprefix("--") for flag in FILED), "launcher-args", "axes"))
                raise UsageError(f"unknown field `{name}`; allowed are {allowed}")
        flags = {f"--{name}": convert(f"--{name}", str(value)) for name, value in table.items()}
    except UsageError as error:
        raise UsageError(f"--file {path}: {error}") from None
    return StudyFile(title, axes, flags, [str(word) for word in launcher_args])


def _values(name: str, values: object) -> list[Value]:
    """The values of an axis in a study file."""
    if isinstance(values, str):
        return parse_values(name, values)
    items = values if isinstance(values, list) else [values]
    if not all(isinstance(item, (int, float, str)) and not isinstance(item, bool) for item in items):
        raise UsageError(f"{name} is {values!r}; allowed are a number, a text like \"64..16384*2\" and a list of these")
    return checked(name, [parse_value(str(item)) for item in items])
