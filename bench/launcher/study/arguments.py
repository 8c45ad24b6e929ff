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

from bench.launcher import config_file, tools
from bench.launcher.errors import UsageError
from bench.launcher.study.axes import Axes, Value, checked, parse_axes, parse_value, parse_values

USAGE = """\
Usage: ./run-study.sh STUDY [AXIS=VALUES...] [flags] [-- flags of run-cluster.sh]

Runs batchkv's benchmark over a grid of flags with several repetitions, and reports the results in studies/NAME/report.html.
To continue an interrupted study, type the same command again.

  record               the steps that beat the course record on eight nodes: even load, colocation, repeated values;
                       without nodes it uses --testbed m510, which needs root
  course               the figures of a course report: peak, each node's CPU, memory and network, and throughput by
                       servers and clients, batch size and tasks
  scaling              throughput over batch size, over tasks, and over servers and clients
  load                 latency and failures of 95/5, 50/50 and 5/95 reads/updates over rising concurrency
  skew                 each server's share over theta, 0 to 1.2, with partitions placed by p mod N and dealt by load
  replication          load of 95/5, 50/50 and 5/95 reads/updates over rising concurrency, with 1 and with 3 replicas
  faults               the effect of killing or pausing a server of a cluster: pauses, recovery, failed operations
  elastic              throughput and success of a cluster of 1 to 20 servers, and while a server joins or leaves
  kubernetes           throughput of 3 to 5 pods that deploy/kubernetes started, and the effect of deleting, restarting and
                       draining them: pauses, recovery, failed and lost operations
  knobs                throughput of the standard job with one setting changed at a time
  data-sizes           throughput and memory by record count and value size
  honest-runs          findings of 30 correct runs, every second one with a busy core; none may be INVALID
  kills                pauses and losses when a leader is killed, 20 times
  large-cluster        pauses and losses of 20 servers while one is killed and one is drained
  durability           seconds for 100 to 1,000,000 puts, gets and deletes on this machine's disk, by engine, sync and batch size
  sweep                Any grid: sweep batch-size=64..16384*2 tasks=1,8,128
  report NAME          regenerates a study's report.html

  compare A B          compares the speed of two commits, settings or stores: compare --help
  stores               batchkv compared with the other installed stores: stores --help
  knee                 the highest rate that keeps a percentile of the latency below a limit: knee --help
  replication-cost     batchkv with and without replicas, and replicated Redis and etcd: replication-cost --help
  idle                 start time, CPU time and memory of a cluster without load: idle --help

An axis is a flag with its values: theta=0.5,0.99 or tasks=1..256*2 or theta=0..1.2+0.2. In a named study it replaces the
study's own. The axes client-args and server-args vary any flags: 'client-args=--verify;--no-verify'.
split=1+1,2+6 gives servers and clients in pairs. Points that do not fit the nodes are left out at the start.

  --quick              few points and short runs: within three minutes on two cores
  --name NAME          the study's name, below --studies [default: the study's, followed by -quick with that flag]
  --repetitions COUNT  runs of each point [default: 3 in most studies]
  --secs SECONDS       seconds that each run measures [default: 10 in most studies, --quick 1]
  --warmup-secs SECONDS
                       seconds before the measured ones [default: 2, --quick 1]
  --order-seed NUMBER  shuffles the runs [default: 1]
  --server-args ARGS   flags for every batchkv-server, in one quoted string
  --client-args ARGS   flags for every batchkv-client, in one quoted string
  --file FILE          of sweep: takes the grid, and flags that are not given here, from a TOML file

  --pause SECONDS      seconds between two runs [default: 1]
  --run-limit SECONDS  seconds after which a run is stopped as FAILED [default: 120 plus three times its measured seconds;
                       more on a testbed]
  --on-failure WHAT    after a FAILED run: continue with the next one, or stop [default: continue]
  --retry-failed       repeats the runs that FAILED
  --dry-run            prints the runs' commands in their order and runs none
  --no-report          makes no report at the end
  --launcher PATH      another run-cluster.sh that executes the runs
  --studies DIR        the directory for studies [default: studies, in the checkout]
  --help               this text

Exit codes: 0 every run is VALID or QUALIFIED, 1 one is INVALID or FAILED, 2 wrong usage, 130 interrupted.
"""

# The value of a flag.
Setting = str | int | float | Path

DAY = 86_400
COUNTS = {"": 1, "k": 10**3, "K": 10**3, "M": 10**6, "G": 10**9, "T": 10**12}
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
    studies: Path = tools.CHECKOUT / "studies"


def _fields(flags: dict[str, Setting]) -> dict[str, Any]:
    return {flag.removeprefix("--").replace("-", "_"): value for flag, value in flags.items()}


def parse(argv: list[str]) -> Arguments:
    """Converts the words after `run-study.sh`; raises UsageError."""
    at = argv.index("--") if "--" in argv else len(argv)
    flags, positionals = _split(argv[:at])
    if "--help" in flags or positionals[:1] == ["help"]:
        return Arguments("help")
    command, *rest = positionals or [""]
    if command not in COMMANDS:
        named = f"{command!r} is no study" if command else "no study is named"
        raise UsageError(f"{named}; allowed are {', '.join(COMMANDS)}: see --help")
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
            raise UsageError(f"{word!r} is no flag of a study: see --help")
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
