"""run.json in a run's directory: the outcome of the run, for programs to read.

    {"format_version": 1,
     "command": "./run-cluster.sh 2 1",      the command line
     "state": "running",                     "ended" once exit_code is known
     "exit_code": null,
     "interrupted": false,
     "cluster": {"replicas": 3,              null: servers of static partitions
                 "server_args": "--reads lease",
                 "status_begin": "cluster-begin.json", "status_end": "cluster-end.json"},
     "events": [{"event": "10s kill leader", "action": "kill", "target": "leader", "server": 2, "asked_secs": 10.0,
                 "begin_secs": 10.01, "end_secs": 10.02, "took": true, "detail": "exit code 137",
                 "before_ops_per_sec": 1e6, "least_ops_per_sec": 0, "recovery_secs": 1.99, ...}, ...],
     "nodes": [{"name": "node0", "role": "server", "host": null, "exit_code": 0}, ...],
     "failures": [{"node": "node0", "role": "server", "kind": "failed", "reason": "ended with exit code 137"}, ...]}

- `host` is null for this machine.
- `exit_code` of a node is null until the launcher has seen its program end.
- `node` and `role` of a failure are null if it concerns the whole run.
- `recheck` exists only after the launcher has tried a store through a new bridge.
- `kind` of a failure is `ssh`, `port-in-use`, `timeout`, `invalid` (a client's verdict), `launcher`, or one of those in
common/cli/src/failure.rs. A program's failure also has the further keys of its kind.
- `status_begin` and `status_end` name files in the same directory once these exist. The files contain the output of
`batchkv-admin status --json`.
- The times of an event are seconds of the measured window, by a monotonic clock; null if the event did not get that
far. events.csv and summary.json contain the same values.

The launcher writes the file when the run begins, before the merge, and when the run ends in whatever way. It replaces
the file atomically, so that a reader always sees a complete one.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from bench.launcher.common.errors import LaunchError
from bench.launcher.faults import events
from bench.launcher.faults.events import Outcome
from bench.launcher.machines.nodes import Node
from plots.summary import RECHECK

FORMAT_VERSION = 1
NAME = "run.json"


@dataclass
class Record:
    """The known facts about a run."""

    run_dir: Path
    command: str
    nodes: list[Node]
    exit_codes: dict[Node, int | None] = field(default_factory=dict)
    failures: list[LaunchError] = field(default_factory=list)
    interrupted: bool = False
    # For a replicated cluster: its settings, and the files with its status.
    cluster: dict[str, object] | None = None
    # The outcome of each --event.
    outcomes: list[Outcome] = field(default_factory=list)
    # By the name of each node, for the summary.
    hardware: dict[str, dict[str, object]] = field(default_factory=dict)
    # Of --store, for the summary: its name, its command, its digest, and the first server's command.
    store: dict[str, object] | None = None
    # The servers' flags that the user gave, for the summary.
    server_args: tuple[str, ...] = ()

    def write(self, exit_code: int | None = None) -> None:
        """Replaces the file; an exit code means that the run has ended."""
        content = {
            "format_version": FORMAT_VERSION,
            "command": self.command,
            "state": "running" if exit_code is None else "ended",
            "exit_code": exit_code,
            "interrupted": self.interrupted,
            "cluster": self.cluster,
            "events": [events.row(outcome) for outcome in self.outcomes],
            "nodes": [_node(node, self.exit_codes) for node in self.nodes],
            "failures": [failure_row(failure) for failure in self.failures],
        }
        if self.store and RECHECK in self.store:
            content[RECHECK] = self.store[RECHECK]
        write_whole(self.run_dir / NAME, json.dumps(content, indent=1) + "\n")


def _node(node: Node, exit_codes: Mapping[Node, int | None]) -> dict[str, object]:
    host = node.host.login if node.host else None
    return {"name": node.name, "role": node.role, "host": host, "exit_code": exit_codes.get(node)}


def failure_row(failure: LaunchError) -> dict[str, object]:
    node = getattr(failure, "node", None)
    return getattr(failure, "details", {}) | {
        "kind": failure.kind,
        "node": node.name if node else None,
        "role": node.role if node else None,
        "reason": getattr(failure, "what", str(failure)),
    }


def write_whole(path: Path, text: str) -> None:
    """Replaces a file atomically: a reader sees the old content, the new content, or no file, also after a loss of power."""
    fresh = path.with_name(f".{path.name}.new")
    try:
        with fresh.open("w", encoding="utf-8") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        os.replace(fresh, path)
    except OSError as error:
        fresh.unlink(missing_ok=True)
        raise LaunchError(f"{path} cannot be written: {error.strerror}") from None
