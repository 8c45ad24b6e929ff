"""Measures two programs in turns, A B B A, and says whether B is faster.

A and B are each one of these, in one quoted text:
  redis://HOST:PORT     a running store, with more flags of batchkv-client if it needs them
  '--engine dashmap'    flags of run-cluster.sh
  main~3, v1.0, 3f2a1c  a commit, which is built in a directory of its own, with flags of its run-cluster.sh after it

Words after -- are flags of each run: those of batchkv-client, and of run-cluster.sh if no side is a store.
"""

from __future__ import annotations

import argparse
import shlex
import subprocess
from collections.abc import Callable
from pathlib import Path

from bench.launcher import tools
from bench.launcher.errors import LaunchError, UsageError
from bench.launcher.study import measurement
from bench.launcher.study.comparison import ORDER, ROUNDS_MIN, compared
from bench.launcher.terminal import say

# Runs a side with these flags, and returns the summary; the path is for the run's files.
Side = Callable[[list[str], Path], measurement.Summary]


def share(text: str) -> float:
    """Converts `3%` or `0.03`."""
    value = float(text.removesuffix("%")) / (100 if text.endswith("%") else 1)
    if not 0 <= value < 1:
        raise ValueError
    return value


def rounds(text: str) -> int:
    if int(text) < ROUNDS_MIN:
        raise argparse.ArgumentTypeError(f"allowed are {ROUNDS_MIN} and more")
    return int(text)


def side(text: str, programs: Callable[[], Path], studies: Path) -> Side:
    """The program that a text describes; raises a UsageError."""
    words = shlex.split(text)
    if words and "://" in words[0]:
        return lambda flags, files: measurement.run_client(programs(), ["--target", *words, *flags], files)
    if words and words[0].startswith("-"):
        own = [*words, "--bin-dir", str(programs())]
        return lambda flags, files: measurement.run_cluster(tools.CHECKOUT / "run-cluster.sh", [*own, *flags], files)
    if not words:
        raise UsageError("A and B are a store, flags or a commit: see compare --help")
    launcher = checkout(words[0], studies) / "run-cluster.sh"
    # The first run builds it.
    measurement.run_cluster(launcher, [*words[1:], "--secs", "1", "--records", "1000"], studies / "compare" / "build")
    return lambda flags, files: measurement.run_cluster(launcher, [*words[1:], *flags], files)


def checkout(revision: str, studies: Path) -> Path:
    """A directory with the sources of a commit."""
    git = ["git", "-C", str(tools.CHECKOUT)]
    found = subprocess.run(
        [*git, "rev-parse", "--verify", "--quiet", f"{revision}^{{commit}}"], capture_output=True, text=True, check=False
    )
    if found.returncode != 0:
        raise UsageError(f"{revision!r} is no commit, no store like redis://HOST:PORT, and no flag: see compare --help")
    directory = studies / "commits" / found.stdout.strip()
    if not (directory / "run-cluster.sh").is_file():
        made = subprocess.run(
            [*git, "worktree", "add", "--force", "--detach", str(directory), found.stdout.strip()],
            capture_output=True,
            text=True,
            check=False,
        )
        if made.returncode != 0:
            raise LaunchError(f"the sources of {revision} cannot be written: {made.stderr.strip()}")
    return directory


def main(argv: list[str]) -> int:
    own, flags = measurement.split(argv)
    parser = measurement.parser("compare", __doc__ or "")
    parser.add_argument("a", metavar="A", help="the program to compare with")
    parser.add_argument("b", metavar="B", help="the program that may be faster or slower")
    parser.add_argument("--rounds", type=rounds, default=5, help="rounds of four runs (5)")
    parser.add_argument(
        "--fail-on-regression", type=share, metavar="SHARE", help="exits 1 if B is certainly slower, by more than this: 3%%"
    )
    typed = parser.parse_args(own)
    built: list[Path] = []

    def programs() -> Path:
        if not built:
            built.append(measurement.programs(typed))
        return built[0]

    studies = typed.studies.absolute()
    sides = {name: side(text, programs, studies) for name, text in (("A", typed.a), ("B", typed.b))}
    say(f"A: {typed.a}\nB: {typed.b}\nflags of each run: {shlex.join(flags)}")
    figures: list[list[float]] = []
    for number in range(1, typed.rounds + 1):
        # Both sides of a round get the same operations.
        seeded = [*flags, "--seed", str(number)]
        figures.append([])
        for turn, name in enumerate(ORDER, start=1):
            summary = sides[name](seeded, studies / "compare" / f"{number}-{turn}-{name}")
            figures[-1].append(summary["ops_per_sec"])
            say(f"round {number} of {typed.rounds}  {name} {figures[-1][-1]:>14,.0f} ops/s  {summary['verdict']}")
    result = compared(figures)
    say(str(result))
    is_regression = typed.fail_on_regression is not None and result.is_regression(typed.fail_on_regression)
    return int(is_regression)
