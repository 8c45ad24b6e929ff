"""The directory of a study in turns. Its progress.json lists the finished runs, so that the study can be resumed.

    {"format_version": 1, "definition": DIGEST, "programs": DIGEST, "is_finished": false,
     "runs": {"1-1-A": {"words": DIGEST, "exit_code": 0, "failures": []}, ...}}

The file has digests in place of flags, because a flag may contain a password.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import re
import tempfile
import time
from pathlib import Path
from typing import Any

from bench.launcher.common.errors import UsageError
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say
from bench.launcher.result_files.run_record import write_whole
from bench.launcher.study.engine.outcome import Outcome
from bench.launcher.study.engine.runner import Request
from plots.units import many

FILE = "progress.json"
FORMAT_VERSION = 1
# The directory below studies/ in which `compare` checks commits out.
COMMITS = "commits"


class SeriesDir:
    def __init__(self, studies: Path, name: str, may_resume: bool, definition: object, programs: object) -> None:
        """Resumes the unfinished study of this name, if it has the same definition and programs. Or else begins one."""
        self._state: dict[str, Any] = {
            "format_version": FORMAT_VERSION,
            "definition": _digest(definition),
            "programs": _digest(programs),
            "is_finished": False,
            "runs": {},
        }
        self.path = (studies / name).resolve()
        if not (may_resume and self._resume()):
            self.path = new_directory(studies, name).resolve()
            self._lock()
            self._write()

    def _resume(self) -> bool:
        try:
            earlier = json.loads((self.path / FILE).read_text(encoding="utf-8"))
            differing = [key for key in self._state if key != "runs" and earlier[key] != self._state[key]]
        except (OSError, ValueError, KeyError, TypeError):  # no study, or one of an older program
            return False
        if "is_finished" in differing:
            return False
        if differing or not self._lock():
            cause = "had other programs" if differing == ["programs"] else "had other flags or input files"
            say(f"the unfinished study in {self.path} {cause if differing else 'still runs'}, so this one begins anew")
            return False
        self._state = earlier
        say(f"resuming the study in {self.path}, which has {many(len(earlier['runs']), 'run')}")
        return True

    def _lock(self) -> bool:
        """Takes the directory until `close`, unless another process has it."""
        self._lock_file = (self.path / ".lock").open("ab")
        try:
            fcntl.flock(self._lock_file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            self.close()
            return False
        return True

    def close(self) -> None:
        self._lock_file.close()

    def outcome(self, request: Request) -> Outcome | None:
        """The outcome of this run in an earlier session."""
        run = self._state["runs"].get(request.name)
        logs = self.path / request.name
        if run is None or run["words"] != _digest(request.words) or not logs.is_dir():
            return None
        return Outcome.of(run["exit_code"], logs, run["failures"])

    def add(self, request: Request, outcome: Outcome) -> None:
        failures = [{key: text and hidden(text) for key, text in failure.items()} for failure in outcome.failures]
        run = {"words": _digest(request.words), "exit_code": outcome.exit_code, "failures": failures}
        self._state["runs"][request.name] = run
        self._write()

    def forget(self, requests: list[Request]) -> None:
        for request in requests:
            self._state["runs"].pop(request.name, None)
        self._write()

    def finish(self) -> None:
        self._state["is_finished"] = True
        self._write()

    def _write(self) -> None:
        write_whole(self.path / FILE, json.dumps(self._state, indent=1) + "\n")


def _digest(value: object) -> str:
    """Leaves a server's port out, which `stores` chooses anew for each run."""
    return hashlib.sha256(re.sub(r"--port \d+", "", repr(value)).encode()).hexdigest()[:16]


def new_directory(studies: Path, name: str) -> Path:
    """Creates studies/NAME-TIME-SUFFIX, and points the link studies/NAME to it. A directory of that name is renamed."""
    link = studies / name
    if name == COMMITS or (link / "results.jsonl").exists():
        content = "is for the sources of compared commits" if name == COMMITS else "has a study with a grid"
        raise UsageError(f"{link} {content}: use another --name")
    studies.mkdir(parents=True, exist_ok=True)
    if link.is_dir() and not link.is_symlink():
        link.rename(tempfile.mkdtemp(prefix=f"{name}-earlier-", dir=studies))
    directory = Path(tempfile.mkdtemp(prefix=time.strftime(f"{name}-%Y%m%d-%H%M%S-"), dir=studies))
    directory.chmod(studies.stat().st_mode)
    fresh = studies / f".{directory.name}"
    fresh.symlink_to(directory.name)
    fresh.replace(link)
    return directory
