"""The end of a run, and its verdict in a study."""

from __future__ import annotations

import json
import os
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.launcher.common.errors import SSH_FAILURE
from bench.launcher.common.terminal import NAME
from bench.launcher.result_files import run_record

VERDICTS = ("VALID", "QUALIFIED", "INVALID", "FAILED")
# The runs whose figures are used.
COUNTED = ("VALID", "QUALIFIED")
# The files with the launcher's output and error messages.
OUTPUT, COMPLAINTS = "launcher.log", "launcher-complaints.log"
# The most lines of error messages that are shown, from the end.
COMPLAINT_LINES_MAX = 5


@dataclass(frozen=True)
class Outcome:
    """The end of a run. Its files may lack anything."""

    exit_code: int | None  # None: it was ended after its time limit
    files: Path  # the run's own directory, or the one above it if the run created none
    complaint: str | None
    record: dict[str, Any] | None  # run.json
    summary: dict[str, Any] | None
    ssh_failure: str | None = None
    program_error: str | None = None

    @staticmethod
    def of(exit_code: int | None, logs: Path) -> Outcome:
        """The outcome of a run that was to leave its directory in `logs`."""
        latest = logs / "latest"
        files = logs / os.readlink(latest) if latest.is_symlink() else logs
        text = (logs / COMPLAINTS).read_text(encoding="utf-8", errors="replace")
        record, summary = (_read(files / name) for name in (run_record.NAME, "summary.json"))
        return Outcome(exit_code, files, complaint(text), record, summary, ssh_failure(text), program_error(text))

    @property
    def reason(self) -> str | None:
        """The reason of a failure: from the run's record, or the error message if there is no record."""
        failures = (self.record or {}).get("failures", ())
        reasons = [" ".join(filter(None, (failure["node"], failure["reason"]))) for failure in failures]
        joined = "; ".join(reasons).replace("\n", " ")
        if joined and self.program_error and self.program_error not in joined:
            return f"{joined}: {self.program_error}"
        return joined or self.complaint

    def judge(self, limit_secs: float) -> tuple[str, str | None]:
        """The run's verdict, and the reason if it FAILED.

        The verdict INVALID of a summary stands, unless a server failed: then the run did not reach its end, and its figures
        are incomplete. Any other run with an exit code other than 0 FAILED too.
        """
        if self.exit_code is None:
            return "FAILED", f"it was ended after its limit of {limit_secs:g} s"
        failures = (self.record or {}).get("failures", ())
        server_failed = any(failure["role"] == "server" for failure in failures)
        verdict = (self.summary or {}).get("verdict")
        if self.exit_code == 0:
            return (verdict, None) if verdict in VERDICTS else ("FAILED", "it left no summary.json with a verdict")
        if verdict == "INVALID" and not server_failed:
            return verdict, None
        if verdict == "QUALIFIED" and self.summary and not self.reason:  # --strict or --fail-on-doubt
            return "FAILED", " ".join([f"exit code {self.exit_code}:", *self.summary.get("reasons", [])[:1]]).rstrip(":")
        return "FAILED", self.reason or f"exit code {self.exit_code}"


def complaint(text: str) -> str | None:
    """The last lines of error messages, joined into one."""
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return "; ".join(lines[-COMPLAINT_LINES_MAX:]) or None


def ssh_failure(text: str) -> str | None:
    """The first of a launcher's error messages that reports a failure of ssh."""
    messages = re.split(rf"^(?:run-cluster\.sh|{re.escape(NAME)}): (?:FAILED: )?", text, flags=re.MULTILINE)
    return next((message.strip() for message in messages if SSH_FAILURE in message), None)


def program_error(text: str) -> str | None:
    """The error that ends the first log which a launcher's messages quote. Earlier lines of a log may be mere warnings."""
    found = re.search(r"^    batchkv-(?:client|server): (.*)$(?!\n    )", text, re.MULTILINE)
    return found[1] if found else None


def _read(path: Path) -> dict[str, Any] | None:
    try:
        found = json.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return None
    return found if isinstance(found, dict) else None
