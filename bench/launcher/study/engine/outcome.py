"""The end of a run, and its verdict in a study."""

from __future__ import annotations

import json
import os
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.launcher.common.errors import SSH_FAILURE, OverwriteRefused, PortInUse, SshFailed, UsageError
from bench.launcher.result_files import run_record
from plots.summary import Summary

VERDICTS = ("VALID", "QUALIFIED", "INVALID", "FAILED")
# The runs whose figures are used.
COUNTED = ("VALID", "QUALIFIED")
# The files with the launcher's output and error messages.
OUTPUT, COMPLAINTS = "launcher.log", "launcher-complaints.log"
QUOTED_LINES_MAX = 5


@dataclass(frozen=True)
class Outcome:
    """The end of a run. Its files may lack anything."""

    exit_code: int | None  # None: it was ended after its time limit
    files: Path  # the run's own directory, or the one above it if the run created none
    failures: list[dict[str, Any]]  # as in run.json
    summary: Summary | None

    @staticmethod
    def of(exit_code: int | None, logs: Path, known: list[dict[str, Any]] | None = None) -> Outcome:
        """The outcome of a run that was to leave its directory in `logs`.

        `known` failures replace those of run.json, which an early failure does not create. None: another launcher ran.
        """
        latest = logs / "latest"
        files = logs / os.readlink(latest) if latest.is_symlink() else logs
        failures = known or (_read(files / run_record.NAME) or {}).get("failures", [])
        if exit_code and known is None and not failures:
            failures = _quoted_failures((logs / COMPLAINTS).read_text(encoding="utf-8", errors="replace"))
        # A run.json before 0.1.3 has no kinds.
        failures = [{"kind": "failed", **failure} for failure in failures]
        return Outcome(exit_code, files, failures, _read(latest / "summary.json"))

    def failure(self, kind: str) -> dict[str, Any] | None:
        return next((failure for failure in self.failures if failure["kind"] == kind), None)

    @property
    def has_failed_server(self) -> bool:
        return any(failure["role"] in ("server", "sentinel") for failure in self.failures)

    @property
    def has_failed_bridge(self) -> bool:
        """A bridge that ends together with a server does not count."""
        return any(failure["role"] == "bridge" for failure in self.failures) and not self.has_failed_server

    @property
    def reason(self) -> str:
        """The failures in one line, with the first message of a program."""
        joined = "; ".join(" ".join(filter(None, (it["node"], it["reason"]))) for it in self.failures)
        message = next(filter(None, (failure.get("message") for failure in self.failures)), "")
        return (joined if message in joined else f"{joined}: {message}").replace("\n", " ")

    def require_result(self) -> None:
        """Raises an error if the run says nothing about the store, because of its flags, of a lack of consent, of ssh, or of a port in use."""
        if refused := self.failure(OverwriteRefused.kind):
            raise OverwriteRefused(f"{refused['finding']}. {refused['cure']}")
        if self.exit_code == UsageError.exit_code:
            raise UsageError(f"the flags of a run are refused: {self.reason}")
        if lost := self.failure(SshFailed.kind):
            raise SshFailed(lost.get("message") or lost["reason"])
        if taken := self.failure(PortInUse.kind):
            raise PortInUse(f"{taken['reason']}\nAfter a reboot, wait instead: the interrupted run's servers end within 2 minutes.")

    def judge(self) -> tuple[str, str | None]:
        """The client's verdict, or FAILED with the reason.

        The verdict INVALID stands, unless a server or bridge failed: then the run did not reach its end, and its figures are
        incomplete. Any other run with an exit code other than 0 FAILED too.
        """
        summary = self.summary or {}
        verdict = summary.get("verdict", "")
        if self.exit_code == 0:
            return (verdict, None) if verdict in VERDICTS else ("FAILED", "it left no summary.json with a verdict")
        if verdict == "INVALID" and self.exit_code and not (self.has_failed_server or self.has_failed_bridge):
            return verdict, None
        if verdict == "QUALIFIED" and not self.reason:  # --strict or --fail-on-doubt
            return "FAILED", " ".join([f"exit code {self.exit_code}:", *summary.get("reasons", [])[:1]]).rstrip(":")
        return "FAILED", self.reason or f"exit code {self.exit_code}"


def _quoted_failures(complaints: str) -> list[dict[str, Any]]:
    """The failure of a launcher that has left no run.json, from its error messages. A failure of ssh must keep its kind."""
    for message in re.split(r"^(?:run-cluster\.sh|batchkv run): (?:FAILED: )?", complaints, flags=re.MULTILINE):
        if SSH_FAILURE in message:
            return [{"kind": SshFailed.kind, "node": None, "role": None, "reason": message.strip()}]
    last_lines = [line.strip() for line in complaints.splitlines() if line.strip()][-QUOTED_LINES_MAX:]
    return [{"kind": "failed", "node": None, "role": None, "reason": "; ".join(last_lines)}] if last_lines else []


def _read(path: Path) -> Any:  # noqa: ANN401 (a file of any kind)
    try:
        found = json.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return None
    return found if isinstance(found, dict) else None
