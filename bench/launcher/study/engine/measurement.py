"""One run of run-cluster.sh, for the commands that measure in turns."""

from __future__ import annotations

import argparse
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError, SshFailed
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say, warn
from bench.launcher.machines.shell import shared_connection_options
from bench.launcher.programs import tools
from bench.launcher.programs.digests import digests
from bench.launcher.result_files import results
from bench.launcher.run.plan import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY, flag_value
from bench.launcher.study.analysis.description import label_of
from bench.launcher.study.compare_study.time_slices import ProcessHook
from bench.launcher.study.engine import overwrite
from bench.launcher.study.engine.outcome import ssh_failure
from bench.launcher.study.engine.turns_parser import TurnsParser
from plots import caveats

OUTPUT = "output.log"
ERRORS = "errors.log"
# Enough for a launcher's message with the end of a log.
ERROR_LINES_MAX = 20
# Such a message about a server. The verdict has only the clients' view.
SERVER_FAILURE = re.compile(r"FAILED: (node\d+ \((?:server|sentinel).*(?:\n    .*)*)")
# The exit code of a run that --strict or --fail-on-doubt rejects.
NOT_VALID = 3
Summary = dict[str, Any]
SHORT = ("--secs", "10", "--warmup-secs", "2")


class InvalidRun(LaunchError):
    def __init__(self, summary: Summary, files: Path) -> None:
        super().__init__(f"a run is INVALID, see {files}: {summary['reasons'][0]}")
        self.summary = summary
        rules = {found["rule"] for found in summary.get("findings", ())}
        self.faults = {rule for rule in rules if caveats.level(rule, "INVALID") == caveats.INVALID}


class OverwriteRefused(LaunchError):
    def __init__(self, finding: str, cure: str) -> None:
        super().__init__(f"{finding}, so the run wrote no record. {cure}")
        self.finding = finding
        self.cure = cure


def parser(name: str, text: str, *aliases: str) -> argparse.ArgumentParser:
    """The flags that all these commands have; `aliases` are other names of --bin-dir."""
    made = TurnsParser(name, text)
    made.add_argument("--bin-dir", *aliases, type=Path, help="runs the programs in this directory and builds nothing")
    made.add_argument("--studies", type=Path, default=installation.WORKING_DIRECTORY / "studies", help="the directory for the runs' files")
    return made


def split(argv: list[str]) -> tuple[list[str], list[str]]:
    """The words before `--`, and the flags of each run after it. A later flag replaces an earlier one."""
    at = argv.index("--") if "--" in argv else len(argv)
    return argv[:at], [*SHORT, *argv[at + 1 :]]


def programs(typed: argparse.Namespace) -> Path:
    """The directory of batchkv's programs. SIGTERM then ends this process in order, with all that it has started."""
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    if typed.bin_dir:
        return Path(typed.bin_dir).absolute()
    return tools.own_programs((SERVER_BINARY, CLIENT_BINARY, ADMIN_BINARY))


def in_turns(
    rounds: int, turns: Mapping[str, Callable[[Path], Summary]], files: Path, remark: Callable[[Summary], str]
) -> dict[str, list[Summary]]:
    """Runs each of `turns` once per round, with a directory below `files`. Returns the summaries of the runs that did not fail."""
    runs: dict[str, list[Summary]] = {name: [] for name in turns}
    for number in range(1, max(1, rounds) + 1):
        for name, turn in turns.items():
            try:
                summary = turn(files / f"{number}-{name}")
            except SshFailed:
                raise
            except LaunchError as error:
                say(f"{number:3} {name:<24} {error}")
                continue
            runs[name].append(summary)
            say(f"{number:3} {name:<24} {summary['ops_per_sec']:>14,.0f} ops/s  {remark(summary)}")
    return runs


def run_client(directory: Path, words: list[str], files: Path) -> Summary:
    """As `run_programs`, for a store that runs already."""
    words = without_servers(words)
    try:
        return run_programs(directory, words, files)
    except OverwriteRefused as refused:
        address = flag_value(words, "--target") or flag_value(words, "--hosts") or "the store"
        overwrite.confirm(f"{hidden(address)}: {refused.finding}", refused.cure)
    return run_programs(directory, [*words, "--overwrite"], files)


def without_servers(words: list[str]) -> list[str]:
    """The flags of a run against a running store. Unless they ask for nodes, it has one client on this machine."""
    has_nodes = {"clients", "hosts-file"} & label_of(words).keys()
    counts = [] if "servers" in label_of(words) else ["--servers", "0"]
    return [*words, *counts] if has_nodes else [*words, *counts, "--local"]


def run_programs(directory: Path, words: list[str], files: Path) -> Summary:
    """As `run_cluster`, with this launcher. It runs the programs in `directory`, unless the flags name others."""
    own = [] if "bin-dir" in label_of(words) else ["--bin-dir", str(directory)]
    return run_cluster(installation.LAUNCHER, [*words, *own], files)


def run_cluster(launcher: Path, words: list[str], files: Path, on_start: ProcessHook | None = None) -> Summary:
    """The summary of a run of a run-cluster.sh, with the identity of the programs of --bin-dir."""
    # As flags, which the launcher of any commit understands.
    shared = [word for option in shared_connection_options() for word in ("--ssh-option", option)]
    command = [*installation.launcher_command(launcher), "--no-plots", *words, *shared, "--logs", str(files.absolute())]
    directory = flag_value(words, "--bin-dir")
    identity = digests(Path(directory) if directory else None)
    if flag_value(words, "--hosts"):
        identity.pop("server", None)
    # Checkouts that share cargo's directory would run each other's programs.
    environment = os.environ | {"CARGO_TARGET_DIR": str(launcher.parent / "target")}
    summary = run(command, files, files / "latest" / "summary.json", environment=environment, on_start=on_start)
    results.add_to_summary(files / "latest", "programs", identity)
    _link_results(files)
    return require_valid(summary | {"programs": identity}, files)


def _link_results(files: Path) -> None:
    """Scripts read the files of a run, and those that only its client has, directly in `files`."""
    found = {path.name: path for pattern in ("latest/client-*/*.*", "latest/[!.]*.*") for path in files.glob(pattern)}
    for name, path in found.items():
        (files / name).unlink(missing_ok=True)
        (files / name).symlink_to(path.relative_to(files))


def require_valid(summary: Summary, files: Path) -> Summary:
    if summary["verdict"] == "INVALID":
        raise InvalidRun(summary, files)
    return summary


def run(
    command: list[str], files: Path, summary: Path, *, environment: dict[str, str] | None = None, on_start: ProcessHook | None = None
) -> Summary:
    """Raises a LaunchError if there are no figures, or if the verdict may hide that a server has failed."""
    files.mkdir(parents=True, exist_ok=True)
    summary.unlink(missing_ok=True)
    code = _execute(command, files, environment, on_start)
    output, complaints = ((files / name).read_text(encoding="utf-8") for name in (OUTPUT, ERRORS))
    if refusal := overwrite.REFUSAL.search(complaints):
        raise OverwriteRefused(*refusal.groups())
    for warning in overwrite.WARNING.findall(complaints + output):
        warn(warning, installation.STUDY_NAME)
    if code != 0 and (failure := ssh_failure(complaints)):
        raise SshFailed(failure)
    if not summary.is_file():
        raise LaunchError(f"a run failed, see {files}:\n{_last_lines(complaints)}")
    found: Summary = json.loads(summary.read_text(encoding="utf-8"))
    if code == NOT_VALID and "--fail-on-doubt" in command and (doubted := caveats.doubted([found])):
        raise LaunchError(f"--fail-on-doubt: a run's {doubted} cannot be trusted, see {files / OUTPUT}")
    if failed := SERVER_FAILURE.search(complaints):
        if found["verdict"] != "INVALID" or found.get("events"):
            raise LaunchError(failed[1])
        warn(failed[1], installation.STUDY_NAME)
    return found


def _execute(command: list[str], files: Path, environment: dict[str, str] | None, on_start: ProcessHook | None) -> int:
    """Returns the exit code. In a background job, an ssh that reads the terminal would be suspended, so the run has no input."""
    logs = (files / OUTPUT, files / ERRORS)
    with logs[0].open("w") as output, logs[1].open("w") as errors:
        running = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=errors, env=environment)
    try:
        if on_start:
            on_start(running.pid)
        return running.wait()
    finally:
        # The launcher stops its servers and removes its files.
        running.terminate()
        running.wait()
        for log in logs:
            log.write_text(hidden(log.read_text(encoding="utf-8", errors="replace")), encoding="utf-8")


def _last_lines(text: str) -> str:
    return "\n".join(text.strip().splitlines()[-ERROR_LINES_MAX:])
