"""The two sides of a comparison: their flags, and whether their runs differ as these say."""

from __future__ import annotations

import math
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from bench.launcher.command_line import properties
from bench.launcher.command_line.asked_settings import is_running_cache
from bench.launcher.common import flag_words, installation
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.flag_words import Settings, label_of
from bench.launcher.common.terminal import say
from bench.launcher.programs import tools
from bench.launcher.study.analysis import default_load, description
from bench.launcher.study.analysis.description import Labelled, Mislabelled
from bench.launcher.study.engine import measurement
from bench.launcher.study.engine.runner import Request
from bench.launcher.study.engine.series_dir import COMMITS
from plots.summary import Summary

# As many as a summary has.
COMMIT_DIGITS = 12
# The settings that ask for a load, and those that multiply it.
LOAD = {"tasks", "batch-size", "window", "in-flight", "clients"}
MULTIPLIERS = {"servers", "partitions", "replicas", "target", "hosts", "store"}
# Files and properties may ask for a load too.
INDIRECT = {"config", "P", "p"}


@dataclass(frozen=True)
class Side:
    """A or B."""

    words: list[str]
    sources: Path | None = None  # of a commit, in a directory with its name
    is_running: bool = False  # whether it is the URL of a store
    bound: tuple[str, ...] = ()  # the flags that make the load equal

    @property
    def label(self) -> Settings:
        commits = dict.fromkeys(("commit", "server commit"), self.sources.name[:COMMIT_DIGITS]) if self.sources else {}
        return label_of(self.words) | commits

    def request(self, name: str, common: list[str], defaults: Mapping[str, str]) -> Request:
        decided = set(label_of([*self.words, *common]))
        if is_running_cache([*self.words, *common]):
            decided.add("seed")
        left_open = [f"--{setting}={value}" for setting, value in defaults.items() if setting not in decided]
        words = [*self.words, *common, *left_open, *self.bound]
        launcher = self.sources / "run-cluster.sh" if self.sources else None
        return Request(name, measurement.without_servers(words) if self.is_running else words, commit_launcher=launcher)


def side(text: str, studies: Path, has_properties: bool = False) -> Side:
    """The side that a text describes; raises a UsageError. `has_properties` says that the common flags have some."""
    words = flag_words.split(text)
    if has_properties or properties.are_given(words):
        words = properties.spelled_out(words)
    if not words:
        raise UsageError(
            "a side is empty, but A and B are a store, flags or a commit. "
            "For the defaults, name one, like '--keys decimal'"
        )
    if words[0].startswith("-"):
        return Side(words)
    if "://" in words[0]:
        return Side(["--target", *words], is_running=True)
    return Side(words[1:], commit_sources(words[0], studies))


def commit_sources(revision: str, studies: Path) -> Path:
    """The directory for the sources of a commit. Raises a UsageError if the revision names none."""
    installation.require_checkout(f"{revision!r} is no store and no flag, and comparing commits needs a checkout")
    found = _git("rev-parse", "--verify", "--quiet", f"{revision}^{{commit}}")
    if found.returncode != 0:
        raise UsageError(
            f"{revision!r} is no commit, no store like redis://HOST:PORT, no directory of results, and no flag: "
            "see compare --help. A store to start is written '--store NAME'"
        )
    return studies / COMMITS / found.stdout.strip()


def check_out(sources: Path) -> None:
    """Checks a commit out into the directory that is named after its hash, unless the sources are there."""
    if (sources / "run-cluster.sh").is_file():
        return
    made = _git("worktree", "add", "--force", "--detach", str(sources), sources.name)
    if made.returncode != 0:
        raise LaunchError(f"the sources of {sources.name} cannot be written: {made.stderr.strip()}")


def _git(*words: str) -> subprocess.CompletedProcess[str]:
    # Commits before 0.1.3 have no .gitattributes, so their scripts would get the line ends of Windows.
    command = ["git", "-C", str(tools.CHECKOUT), "-c", "core.autocrlf=false", *words]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def check_flags(sides: dict[str, Side], common: list[str]) -> None:
    """Raises Mislabelled if a flag after -- would override a side's own."""
    for name, each in sides.items():
        for setting, value in label_of(common).items():
            if (own := each.label.get(setting, value)) != value:
                raise Mislabelled(
                    f"{name} has {setting} {own}, but the flags after -- have {setting} {value}: leave one out"
                )
    if sides["A"].label == sides["B"].label:
        say("A and B have the same label: this comparison shows the machine's noise")


def check(sides: dict[str, Side], summaries: dict[str, Summary], common: Sequence[str] = ()) -> None:
    """Raises Mislabelled unless the runs of both sides differ as their labels say, and in nothing else."""
    a, b = (Labelled(name, each.label, description.describe(summaries[name])) for name, each in sides.items())
    description.check_label(a)
    description.check_label(b)
    description.check_differ(a, b)
    is_bounded = sides["A"].bound or default_load.is_of_course([*sides["A"].words, *sides["B"].words, *common])
    allowed = ["in-flight"] if is_bounded else []
    if any(default_load.applies([*each.words, *common]) for each in sides.values()):
        allowed += default_load.SETTINGS
    description.check_no_more(a, b, allowed)


def check_unchanged(name: str, first: Summary, run: str, summary: Summary) -> None:
    """Raises Mislabelled if a run differs from the first one of its side."""
    labelled = Labelled(f"the first run of {name}", {}, description.describe(first))
    description.check_no_more(labelled, Labelled(run, {}, description.describe(summary)), ["in-flight"])


def load_is_labelled(sides: dict[str, Side], summaries: dict[str, Summary]) -> bool:
    """Whether the labels ask for different loads, or a rate sets the load."""
    has_rate = any("rate" in summary["flags"] for summary in summaries.values())
    return has_rate or bool(LOAD & {*description.differing(sides["A"].label, sides["B"].label)})


def with_same_base(sides: dict[str, Side], common: list[str]) -> dict[str, Side]:
    """If one side changes a part of the standard job, the other side gets that job instead of the default load."""
    for name, other in ("AB", "BA"):
        words = sides[name].words
        if not default_load.is_named([*words, *common]) and default_load.is_named_in_part(sides[other].words):
            say(f"{other} takes the rest of its load from the standard job, so {name} runs the standard job")
            return sides | {name: replace(sides[name], words=[*words, *default_load.STANDARD_BATCHES])}
    return sides


def common_load(sides: dict[str, Side], common: list[str], pilots: dict[str, Summary]) -> list[str]:
    """The flags for one load, if the sides' clients chose different ones or may do so later; else none.

    It is the larger load, which keeps both sides busy. If a load is reduced, the sides get its operations in flight.
    They still get the larger number of tasks, because each connection needs a task.
    """
    is_open = all(default_load.applies([*each.words, *common]) for each in sides.values())
    is_labelled = (LOAD | INDIRECT) & {*description.differing(sides["A"].label, sides["B"].label)}
    is_bounded = all({"in-flight", "rate"} & run["flags"].keys() for run in pilots.values())
    if not is_open or is_bounded:
        return []
    if is_labelled:  # the tasks differ on purpose
        sizes = [default_load.batch_size(run) for run in pilots.values() if default_load.is_reduced_for_speed(run)]
        return [default_load.BATCH_SIZE_FLAG, str(min(sizes))] if sizes else []
    if reduced := [run for run in pilots.values() if default_load.is_reduced(run)]:
        tasks = max(int(run["flags"]["tasks"]) for run in pilots.values())
        size = default_load.spread(min(map(default_load.operations, reduced)), tasks, pilots.values())
        return ["--tasks", str(tasks), "--batch-size", str(size)]
    if default_load.flags_of(pilots["A"]) == default_load.flags_of(pilots["B"]):
        return []
    return default_load.flags_of(max(pilots.values(), key=default_load.operations))


def with_pinned_batches(side: Side, pilot: Summary) -> Side:
    """A side whose store is slow keeps its pilot run's batch size. Each run would else choose its own."""
    if not default_load.is_reduced_for_speed(pilot):
        return side
    return replace(side, words=[*side.words, default_load.BATCH_SIZE_FLAG, str(default_load.batch_size(pilot))])


def with_equal_load(sides: dict[str, Side], common: list[str], pilots: dict[str, Summary]) -> dict[str, Side] | None:
    """Both sides with the same --in-flight, if their servers or clients would multiply the load differently."""
    a, b = map(description.describe, pilots.values())
    differences = {*description.differing(a, b), *description.differing(sides["A"].label, sides["B"].label)}
    are_both_bounded = "none" not in (a["in-flight"], b["in-flight"])
    if load_is_labelled(sides, pilots) or are_both_bounded or not {*MULTIPLIERS, "in-flight"} & differences:
        return None
    factors = ("clients", "tasks", "batch-size", "window")
    operations = min(math.prod(int(settings[name]) for name in factors) for settings in (a, b))
    bounded = {}
    for name, each in sides.items():
        share = max(1, operations // pilots[name]["clients"])
        load = default_load.pinned([*each.words, *common], pilots[name])
        bounded[name] = replace(each, bound=(*load, "--in-flight", str(share)))
    return bounded
