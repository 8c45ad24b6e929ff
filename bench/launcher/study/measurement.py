"""One run of batchkv's client, or of run-cluster.sh, for the commands that measure in turns."""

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

from bench.launcher import installation, results, tools
from bench.launcher.errors import LaunchError, SshFailed
from bench.launcher.passwords import hidden
from bench.launcher.plan import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY, flag_value
from bench.launcher.shell import shared_connection_options
from bench.launcher.study.outcome import complaint, ssh_failure
from bench.launcher.study.programs import digests
from bench.launcher.study.time_slices import ProcessHook
from bench.launcher.study.turns_parser import TurnsParser
from bench.launcher.terminal import say, warn
from plots import caveats

OVERWRITE_WARNING = re.compile(r"^warning: .* that no benchmark wrote.*", re.MULTILINE)
OVERWRITE_DECLINED = "the benchmark did not start, and wrote no record"
# The exit code of a run that --strict or --fail-on-doubt rejects.
NOT_VALID = 3
Summary = dict[str, Any]
# Gets the line by which the client announces its measured window.
WindowHook = Callable[[str], None]
SHORT = ("--secs", "10", "--warmup-secs", "2")


class InvalidRun(LaunchError):
    def __init__(self, summary: Summary, files: Path) -> None:
        super().__init__(f"a run is INVALID, see {files}: {summary['reasons'][0]}")
        self.summary = summary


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
    """The summary of a run of batchkv-client, whose files are then in `files`."""
    summary = run([str(directory / CLIENT_BINARY), *words, "--output", str(files)], files, files / "summary.json")
    identity = {role: digest for role, digest in digests(directory).items() if role == "client"}
    return require_valid(summary, files) | {"programs": identity}


def run_cluster(launcher: Path, words: list[str], files: Path, on_start: ProcessHook | None = None) -> Summary:
    """The summary of a run of a run-cluster.sh, with the identity of the programs of --bin-dir."""
    # As flags, which the launcher of any commit understands.
    shared = [word for option in shared_connection_options() for word in ("--ssh-option", option)]
    command = [*installation.launcher_command(launcher), "--no-plots", *words, *shared, "--logs", str(files)]
    directory = flag_value(words, "--bin-dir")
    identity = digests(Path(directory) if directory else None)
    # Checkouts that share cargo's directory would run each other's programs.
    environment = os.environ | {"CARGO_TARGET_DIR": str(launcher.parent / "target")}
    summary = require_valid(run(command, files, files / "latest" / "summary.json", environment=environment, on_start=on_start), files)
    results.add_to_summary(files / "latest", "programs", identity)
    return summary | {"programs": identity}


def require_valid(summary: Summary, files: Path) -> Summary:
    if summary["verdict"] == "INVALID":
        raise InvalidRun(summary, files)
    return summary


def run(
    command: list[str],
    files: Path,
    summary: Path,
    on_window: WindowHook | None = None,
    collect: Callable[[], None] | None = None,
    environment: dict[str, str] | None = None,
    on_start: ProcessHook | None = None,
) -> Summary:
    """Raises a LaunchError if there are no figures. `collect` copies the results of another machine into `files`."""
    files.mkdir(parents=True, exist_ok=True)
    summary.unlink(missing_ok=True)
    errors = files / "errors.log"
    # The client asks before it overwrites a user's records. But in a background job, an ssh that reads the terminal would be suspended.
    stdin = None if Path(command[0]).name == CLIENT_BINARY else subprocess.DEVNULL
    with (
        errors.open("w") as said,
        subprocess.Popen(command, stdin=stdin, stdout=subprocess.PIPE, stderr=said, text=True, env=environment) as running,
    ):
        try:
            if on_start:
                on_start(running.pid)
            _follow(running, files / "output.log", on_window)
        except BaseException:
            running.kill()
            raise
        finally:
            running.wait()
            complaints = hidden(errors.read_text(encoding="utf-8", errors="replace"))
            errors.write_text(complaints, encoding="utf-8")
    if OVERWRITE_DECLINED in complaints:
        # The answer ends the whole study. After a failed run, the next one would ask again.
        raise KeyboardInterrupt
    # The client has it on its error output, and a launcher among the client's other lines.
    for warning in OVERWRITE_WARNING.findall(complaints + (files / "output.log").read_text(encoding="utf-8")):
        warn(warning, installation.STUDY_NAME)
    if running.returncode != 0 and (failure := ssh_failure(complaints)):
        raise SshFailed(failure)
    if collect:
        collect()
    if not summary.is_file():
        raise LaunchError(f"{' '.join(map(hidden, command))} failed: {complaint(complaints)}")
    found: Summary = json.loads(summary.read_text(encoding="utf-8"))
    if running.returncode == NOT_VALID and "--fail-on-doubt" in command and (doubted := caveats.doubted([found])):
        raise LaunchError(f"--fail-on-doubt: a run's {doubted} cannot be trusted, see {files / 'output.log'}")
    return found


def _follow(running: subprocess.Popen[str], log: Path, on_window: WindowHook | None) -> None:
    """Keeps the output of a run until its end."""
    with log.open("w", encoding="utf-8") as kept:
        for line in running.stdout or ():
            kept.write(hidden(line))
            if on_window and line.startswith("measuring "):
                on_window(line)
