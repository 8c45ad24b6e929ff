"""The summary of a run, for the studies in turns and for bench/results. A run without figures is an error."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from functools import cache
from pathlib import Path

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError, OverwriteRefused, SshFailed
from bench.launcher.common.flag_words import flag_value, label_of
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say
from bench.launcher.study.analysis.report import complain
from bench.launcher.study.engine.execution import Execution
from bench.launcher.study.engine.outcome import COMPLAINTS, OUTPUT, Outcome
from plots import caveats
from plots.summary import Summary
from plots.units import percent

# The names of the launcher's output and error messages, as links.
LOG_LINKS = {"output.log": OUTPUT, "errors.log": COMPLAINTS}
# Enough for a launcher's message with the end of a log.
ERROR_LINES_MAX = 20
# The exit code of a run that --strict or --fail-on-doubt rejects.
NOT_VALID = 3


class InvalidRun(LaunchError):
    def __init__(self, summary: Summary, files: Path) -> None:
        text = f"a run is INVALID, see {files}: {summary['reasons'][0]}"
        if share := summary.get("failed_share"):
            text += f" It reached {summary['ops_per_sec']:,.0f} ops/s, and {percent(share, 3)} of its operations failed."
        super().__init__(text)
        self.summary = summary
        findings = summary.get("findings", ())
        self.faults = {found["rule"] for found in findings if caveats.kind(found, "INVALID") == caveats.INVALID}


def with_consent(words: list[str], run: Callable[[list[str]], Outcome]) -> Outcome:
    """Repeats a run that has refused to overwrite the values of a running store, if the user agrees."""
    outcome = run(words)
    refused = outcome.failure(OverwriteRefused.kind)
    if refused is None:
        return outcome
    address = flag_value(words, "--target") or flag_value(words, "--hosts") or "the store"
    confirm_overwrite(f"{hidden(address)}: {refused['finding']}", refused["cure"])
    return run([*words, "--overwrite"])


def confirm_overwrite(finding: str, cure: str) -> None:
    """Asks at a terminal. Without one, or with any answer but yes, the whole study ends, because its next run would ask again."""
    if not _is_in_foreground():
        raise OverwriteRefused(f"{finding}. {cure}")
    with nullcontext(sys.stderr) if sys.stderr.isatty() else open("/dev/tty", "w", encoding="utf-8") as terminal:
        print(f"{finding}.\n{cure}\nGive up these records? [y/N] ", end="", file=terminal, flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise KeyboardInterrupt


def _is_in_foreground() -> bool:
    """Reading the terminal would stop a job in the background."""
    try:
        return os.tcgetpgrp(0) == os.getpgrp()
    except OSError:  # the input is not the controlling terminal
        return os.isatty(0) and sys.stderr.isatty()


def summary_of(outcome: Outcome, words: list[str], files: Path) -> Summary:
    """Raises a LaunchError if there are no figures, or if the verdict may hide that a server has failed."""
    _link_results(files)
    output, complaints = ((files / name).read_text(encoding="utf-8") for name in (OUTPUT, COMPLAINTS))
    for line in f"{complaints}\n{output}".splitlines():
        # The warnings about a store that the run has just started are expected.
        if line.startswith("warning: ") and "store" not in (outcome.summary or {}):
            _warn_once(line)
    outcome.require_result()
    if outcome.exit_code is None:
        raise LaunchError(f"a run failed, see {files}: {outcome.reason}. --run-limit allows more time")
    failed = "\n".join([f"a run failed, see {files}:", *complaints.strip().splitlines()[-ERROR_LINES_MAX:]])
    summary = outcome.summary
    if summary is None:
        raise LaunchError(failed)
    if outcome.exit_code == NOT_VALID and "--fail-on-doubt" in words and (doubted := caveats.doubted([summary])):
        raise LaunchError(f"--fail-on-doubt: a run's {doubted} cannot be trusted, see {files / 'output.log'}")
    if outcome.has_failed_server or outcome.has_failed_bridge:
        if summary["verdict"] != "INVALID" or summary.get("events"):
            raise LaunchError(failed)
        complain(failed)
    return require_valid(summary, files)


def require_valid(summary: Summary, files: Path) -> Summary:
    if summary["verdict"] == "INVALID":
        raise InvalidRun(summary, files)
    return summary


@cache
def _warn_once(line: str) -> None:
    complain(line)


def _link_results(files: Path) -> None:
    """Scripts read the files of a run, and those that only its client has, directly in `files`."""
    results = [path for pattern in ("latest/client-*/*.*", "latest/[!.]*.*") for path in files.glob(pattern)]
    for name, target in ({path.name: str(path.relative_to(files)) for path in results} | LOG_LINKS).items():
        (files / name).unlink(missing_ok=True)
        (files / name).symlink_to(target)


def without_servers(words: list[str]) -> list[str]:
    """The flags of a run against a running store. Unless they ask for nodes, it has one client on this machine."""
    has_nodes = {"clients", "hosts-file"} & label_of(words).keys()
    counts = [] if "servers" in label_of(words) else ["--servers", "0"]
    return [*words, *counts] if has_nodes else [*words, *counts, "--local"]


def run_cluster(launcher: Path, words: list[str], files: Path) -> Summary:
    """One run of a run-cluster.sh, in a process of its own and without a time limit."""
    programs = flag_value(words, "--bin-dir")

    def run(flags: list[str]) -> Outcome:
        execution = Execution(launcher, flags, files, Path(programs) if programs else None)
        execution.execute(lambda _: None)
        return execution.outcome()

    return summary_of(with_consent(words, run), words, files)


def run_client(programs: Path, words: list[str], files: Path) -> Summary:
    """One run of the client in the directory `programs`, against a store that runs already."""
    return run_cluster(installation.LAUNCHER, [*without_servers(words), "--bin-dir", str(programs)], files)


def in_turns(
    rounds: int, turns: Mapping[str, Callable[[Path], Summary]], files: Path, remark: Callable[[Summary], str]
) -> dict[str, list[Summary]]:
    """Runs each of `turns` once per round, with a directory below `files`. Leaves failed runs out."""
    runs: dict[str, list[Summary]] = {name: [] for name in turns}
    for number in range(1, max(1, rounds) + 1):
        for name, turn in turns.items():
            try:
                summary = turn(files / f"{number}-{name}")
            except (SshFailed, OverwriteRefused):
                raise
            except LaunchError as error:
                say(f"{number:3} {name:<24} {error}")
                continue
            runs[name].append(summary)
            say(f"{number:3} {name:<24} {summary['ops_per_sec']:>14,.0f} ops/s  {remark(summary)}")
    return runs
