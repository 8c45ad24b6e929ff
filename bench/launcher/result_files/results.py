"""A run's directory: checks and creates it, collects the nodes' results, merges and draws them, and summarizes the
run.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError, UsageError, reason
from bench.launcher.common.terminal import note, run_shown
from bench.launcher.machines import scripts
from bench.launcher.machines.shell import COPY_SECS, Shell
from bench.launcher.machines.shell import unpack as unpack
from bench.launcher.result_files.run_record import write_whole
from plots.deployment import bridged_servers
from plots.summary import Summary

# No run is started with less free space than this: its files need far less.
FREE_MIB_MIN = 64
# Scripts search the output for the words "throughput", "median" and "total", so these lines have none of them.
RATES_NOTE = "note        The rate above is a mean. Medians of each server's seconds follow, and their sum."
BRIDGED_RATES_NOTE = "note        The rate above is a mean. Median of the seconds of all servers together:"


def check_logs(logs: Path) -> None:
    """Raises a UsageError if a run's directory cannot be created in `logs`; creates nothing."""
    allowed = "allowed is a directory to write in, or to make"
    place = logs.absolute()
    try:
        while not os.path.lexists(place):
            place = place.parent
        if not place.is_dir():
            raise UsageError(f"--logs {logs}: {place} is no directory; {allowed}")
        with tempfile.TemporaryFile(dir=place):
            pass
        free_mib = shutil.disk_usage(place).free >> 20
    except OSError as error:
        raise UsageError(f"--logs {logs}: {place}: {error.strerror}; {allowed}") from None
    if free_mib < FREE_MIB_MIN:
        raise LaunchError(
            f"--logs {logs}: only {free_mib} MiB are free at {place}, and a run needs "
            f"{FREE_MIB_MIN}: free some disk space there"
        )
    _check_latest(logs)


def _check_latest(logs: Path) -> None:
    latest = logs / "latest"
    if latest.exists() and not latest.is_symlink():
        raise UsageError(f"{latest} is not a link: move it away, or choose another --logs")


def make_run_dir(logs: Path, now: datetime) -> Path:
    """Creates the directory logs/<timestamp> and returns its absolute path; `logs/latest` now points to it."""
    stamp = now.strftime("%Y-%m-%d-%H%M%S")
    try:
        logs.mkdir(parents=True, exist_ok=True)
        for attempt in range(1, 1000):
            run_dir = logs.resolve() / (stamp if attempt == 1 else f"{stamp}-{attempt}")
            try:
                run_dir.mkdir()
            except FileExistsError:
                continue
            _point_latest(logs, run_dir)
            return run_dir
    except OSError as error:
        raise LaunchError(f"--logs {logs}: {reason(error)}") from None
    raise LaunchError(f"{logs} has a thousand runs of {stamp}")


def _point_latest(logs: Path, run_dir: Path) -> None:
    _check_latest(logs)
    fresh = logs / f".latest-{run_dir.name}"
    fresh.symlink_to(run_dir.name)
    os.replace(fresh, logs / "latest")


def gather(shell: Shell, scratch: str, run_dir: Path) -> None:
    """Copies a node's result files into the run's directory, and checks that each one is complete and unchanged."""
    sent = shell.run(scripts.send_results(scratch), timeout_secs=COPY_SECS)
    wanted, archive = scripts.parse_results(sent)
    incoming = run_dir / f".incoming-{shell.node.unique_name}"
    incoming.mkdir()
    try:
        unpack(archive, incoming)
        for name, sha256 in wanted.items():
            if hashlib.sha256((incoming / name).read_bytes()).hexdigest() != sha256:
                raise LaunchError(f"{name} has a wrong checksum")
        _move_content(incoming, run_dir)
    except (LaunchError, OSError) as error:
        said = reason(error) if isinstance(error, OSError) else str(error)
        raise LaunchError(f"{shell.node.label}: its result files were damaged in transfer: {said}") from None
    finally:
        shutil.rmtree(incoming, ignore_errors=True)


def _move_content(source: Path, target: Path) -> None:
    """Merges directories of the same name: with a relative --data-dir, each server brings its part of one."""
    for path in source.iterdir():
        if path.is_dir() and not path.is_symlink():
            (target / path.name).mkdir(mode=path.stat().st_mode, exist_ok=True)
            _move_content(path, target / path.name)
        else:
            os.replace(path, target / path.name)


def any_client(run_dir: Path) -> bool:
    """Whether any client has left results."""
    return any(run_dir.glob("client-*/summary.json"))


def read_summary(directory: Path) -> Summary:
    """Empty if the directory has no summary.json that can be read."""
    try:
        return json.loads((directory / "summary.json").read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return {}


def is_invalid(directory: Path) -> bool:
    """Whether a directory has a summary with the verdict INVALID."""
    return read_summary(directory).get("verdict") == "INVALID"


def merge(client: Path, run_dir: Path, *flags: str) -> int:
    """Lets the client merge the results into the run's files and print the summary. Returns the exit code."""
    command = [str(client), "merge", str(run_dir), *flags]
    try:
        return subprocess.run(command, check=False).returncode
    except OSError as error:
        raise LaunchError(f"the results could not be merged: {reason(error)}") from None


def add_to_summary(run_dir: Path, name: str, value: object) -> None:
    """Adds a section to summary.json, if the run has one."""
    path = run_dir / "summary.json"
    try:
        summary = json.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return
    write_whole(path, json.dumps(summary | {name: value}, indent=2) + "\n")


def sync(run_dir: Path) -> None:
    """Writes a run's files to the disk. Otherwise a loss of power could empty them after a study has recorded the run as done."""
    for path in filter(Path.is_file, run_dir.glob("*")):
        with path.open("rb") as file:
            os.fsync(file.fileno())


def draw(python: Path, checkout: Path, run_dir: Path) -> bool:
    """Draws the figures and creates report.html. Returns whether that worked; errors have been printed."""
    command = [str(python), "-m", "plots.report", str(run_dir)]
    try:
        with _plot_environment(checkout, run_dir) as environment:
            return run_shown(command, sys.stderr, cwd=checkout, env=environment) == 0
    except OSError as error:
        note(f"cannot draw into {run_dir}: {reason(error)}")
        return False


@contextmanager
def _plot_environment(sources: Path, run_dir: Path) -> Iterator[dict[str, str]]:
    """The installed package keeps the font caches of matplotlib and fontconfig out of the home directory."""
    # The drawing process starts in another directory.
    inherited = [os.path.abspath(path) for path in os.environ.get("PYTHONPATH", "").split(os.pathsep) if path]
    # Jupyter names a backend that only its own Python has.
    environment = os.environ | {"PYTHONPATH": os.pathsep.join([str(sources), *inherited]), "MPLBACKEND": "agg"}
    if not installation.IS_INSTALLED:
        yield environment
        return
    with tempfile.TemporaryDirectory(prefix=".fonts-", dir=run_dir) as cache:
        # The charts use matplotlib's own font, so a search for others would only take time.
        yield {"MPLCONFIGDIR": cache, "MPL_IGNORE_SYSTEM_FONTS": "1"} | environment | {"XDG_CACHE_HOME": cache}


def closing_lines(summary_file: Path) -> list[str]:
    """The closing lines of a run, in the form that existing scripts read; none without a summary."""
    try:
        summary = json.loads(summary_file.read_text(encoding="utf-8"))
        medians = [float(server["median_ops_per_sec"]) for server in summary["per_server"]]
    except (OSError, ValueError, KeyError, TypeError):
        return []
    lines = [f"node{index} median {median:.0f} op/s" for index, median in enumerate(medians)]
    rates_note = RATES_NOTE
    if len(bridged_servers(summary)) > 1:  # the only median is that of all servers together
        lines = []
        rates_note = BRIDGED_RATES_NOTE
    if abs(summary.get("ops_per_sec", sum(medians)) - sum(medians)) >= 1:
        lines.insert(0, rates_note)
    return [*lines, "", f"total {sum(medians):.0f} op/s"]
