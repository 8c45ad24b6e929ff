"""Many nodes behind one jump host, which refuses a login while too many others are unfinished."""

from __future__ import annotations

import os
import shlex
import signal
import time
from pathlib import Path

import pytest

from bench.launcher.machines import scripts, ssh_masters
from bench.launcher.machines.nodes import Host, Node
from bench.launcher.machines.shell import Shell, on_all, shell_for
from bench.launcher.supervision.program import Program
from bench.launcher.supervision.supervisor import Supervisor

NODES = [Node(index, "server", Host(f"node{index}.invalid")) for index in range(17)]
SHELLS = [shell_for(node, ()) for node in NODES]
# Each unfinished login holds one of eight directories. The pause only makes the logins overlap.
SSH = """#!/bin/sh
for slot in 1 2 3 4 5 6 7 8; do
    if mkdir {slots}/$slot 2>/dev/null; then sleep 0.3; rmdir {slots}/$slot; exec bash -s; fi
done
echo 'kex_exchange_identification: Connection closed by remote host' >&2
exit 255
"""


@pytest.fixture(autouse=True)
def jump_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "ssh").write_text(SSH.format(slots=shlex.quote(str(tmp_path))))
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)


def test_a_script_reaches_all_nodes() -> None:
    outputs = on_all(SHELLS, lambda shell: shell.run(scripts.ask_programs([("echo", shell.node.name)])))
    assert [scripts.parse_output(output) for output in outputs] == [[f"{node.name}\n"] for node in NODES]


def test_an_interrupted_cleanup_reaches_all_nodes() -> None:
    cleaned = set()

    def clean(shell: Shell) -> None:
        shell.run(scripts.ask_programs([("true",)]))
        if shell is SHELLS[0]:
            signal.raise_signal(signal.SIGHUP)
        cleaned.add(shell)

    handler = signal.signal(signal.SIGHUP, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            on_all(SHELLS, clean, is_cleanup=True)
    finally:
        signal.signal(signal.SIGHUP, handler)
    assert cleaned == set(SHELLS)


def test_a_study_opens_a_master_for_all_nodes() -> None:
    with ssh_masters.opened(NODES, ()):
        assert "ControlMaster=no" in shell_for(NODES[0], ()).argv


def test_programs_run_on_all_nodes_at_once(tmp_path: Path) -> None:
    supervisor = Supervisor(tmp_path)
    try:
        for shell in SHELLS:
            supervisor.start(shell, Program(shell.node, str(tmp_path), ("sh", "-c", "echo ready now; exec sleep 600")))
        for _ in NODES:
            supervisor.next_event(time.monotonic() + 600)
        assert all(map(supervisor.is_ready, NODES))
    finally:
        supervisor.stop_all()
