"""The command line of a study with a grid, and study files.

    title = "Batches and tasks"                 # flags under the names that they have on the command line
    repetitions = 5
    launcher-args = ["--hosts-file", "nodes"]
    [axes]
    batch-size = "64..16384*2"
    tasks = [1, 8, 128]
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from bench.launcher.command_line.arguments import beside, with_paths_beside
from bench.launcher.common import config_file
from bench.launcher.common.errors import UsageError
from bench.launcher.study.engine import options
from bench.launcher.study.engine.options import Options, check_name, convert, fields, with_values
from bench.launcher.study.grid_studies.axes import Axes, Value, checked, parse_axes, parse_value, parse_values

# The value of a flag.
Setting = str | int | float | Path

FLAGS = options.COMMON | with_values("--order-seed", "--file")
COMMANDS = (
    "scaling", "load", "skew", "replication", "faults", "elastic", "kubernetes", "knobs", "data-sizes", "honest-runs", "kills",
    "large-cluster", "record", "course", "sweep", "durability", "report",
)  # fmt: skip
# The flags that these commands take; all others take every flag.
FEW_FLAGS = {"durability": {"--quick", "--launcher", "--studies"}, "report": {"--launcher", "--studies"}}
# The keys of a study file that are flags.
FILED = ("--name", "--repetitions", "--secs", "--warmup-secs", "--order-seed", "--server-args", "--client-args")


@dataclass(frozen=True)
class Arguments(Options):
    """A checked command line, completed with the study file that it names."""

    study: str = ""  # of `report`
    axes: Axes = field(default_factory=dict)
    title: str | None = None
    order_seed: int = 1
    file: Path | None = None


def parse(argv: list[str]) -> Arguments:
    """Converts the words after `run-study.sh`; raises UsageError."""
    flags, positionals, launcher_args = options.split(argv, FLAGS)
    if "-h" in flags or "--help" in flags or positionals[:1] == ["help"]:
        return Arguments("short-help" if "-h" in flags else "help")
    command, *rest = positionals or [""]
    if command not in COMMANDS:
        named = f"{command!r} is no study" if command else "no study is named"
        raise UsageError(f"{named}; allowed are {', '.join(COMMANDS)}, and commands such as compare: see --help")
    before_dashes = argv[: argv.index("--")] if "--" in argv else argv
    given = [*flags, *(word for word in launcher_args if word in before_dashes)]
    if refused := [flag for flag in given if flag not in FEW_FLAGS.get(command, given)]:
        raise UsageError(f"{command} takes no {refused[0]}")
    if command == "report":
        if len(rest) != 1:
            raise UsageError("report takes the name of one study")
        return Arguments(command, study=check_name(rest[0]), **fields(flags))
    axes = parse_axes(rest)
    title = None
    if "--file" in flags:
        if command != "sweep":
            raise UsageError("--file is for the study sweep")
        filed = _read_file(Path(str(flags["--file"])))
        axes, flags, launcher_args = filed.axes | axes, filed.flags | flags, filed.launcher_args + launcher_args
        title = filed.title
    return Arguments(command, axes=axes, launcher_args=launcher_args, title=title, **fields(flags))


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
    if "store" in axes:
        axes["store"] = [beside(path, "--store", str(store)) for store in axes["store"]]
    return StudyFile(title, axes, flags, with_paths_beside(path, [str(word) for word in launcher_args]))


def _values(name: str, values: object) -> list[Value]:
    """The values of an axis in a study file."""
    if isinstance(values, str):
        return parse_values(name, values)
    items = values if isinstance(values, list) else [values]
    if not all(isinstance(item, (int, float, str)) and not isinstance(item, bool) for item in items):
        raise UsageError(f"{name} is {values!r}; allowed are a number, a text like \"64..16384*2\" and a list of these")
    return checked(name, [parse_value(str(item)) for item in items])
