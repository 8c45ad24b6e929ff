"""A program's output becomes events, even if its log cannot be written."""

from __future__ import annotations

import time
from pathlib import Path

from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import Shell
from bench.launcher.supervision.program import Program
from bench.launcher.supervision.supervisor import Exit, Line, Supervisor

NODE = Node(0, "client", None)
SHELL = Shell(NODE, ("bash", "-s"))


def test_a_log_that_cannot_be_written_ends_nothing(tmp_path: Path) -> None:
    supervisor = Supervisor(tmp_path / "absent")
    supervisor.start(SHELL, Program(NODE, str(tmp_path), ("echo", "a line")))
    deadline = time.monotonic() + 600
    assert supervisor.next_event(deadline) == Line(NODE, "a line")
    assert supervisor.next_event(deadline) == Exit(NODE, 0)
    supervisor.stop_all()
    assert supervisor.exit_codes() == {NODE: 0}
    (fault,) = supervisor.log_faults()
    assert "kvsclient-node0.log is incomplete: No such file" in fault


def test_a_log_on_a_full_disk_ends_nothing(tmp_path: Path) -> None:
    (tmp_path / "kvsclient-node0.log").symlink_to("/dev/full")
    supervisor = Supervisor(tmp_path)
    supervisor.start(SHELL, Program(NODE, str(tmp_path), ("echo", "a line")))
    deadline = time.monotonic() + 600
    assert supervisor.next_event(deadline) == Line(NODE, "a line")
    assert supervisor.next_event(deadline) == Exit(NODE, 0)
    supervisor.stop_all()
    (fault,) = supervisor.log_faults()
    assert "kvsclient-node0.log is incomplete: No space left" in fault


def test_the_full_disk_of_a_store_is_still_known_after_its_restart(tmp_path: Path) -> None:
    supervisor = Supervisor(tmp_path)
    deadline = time.monotonic() + 600
    for restarts, line in enumerate(["unfinished batchkv notice: the disk is full under it", "it has space again"]):
        supervisor.start(SHELL, Program(NODE, str(tmp_path), ("echo", line), restarts, runs_store=True))
        assert supervisor.next_event(deadline) == Exit(NODE, 0)
    supervisor.stop_all()
    assert supervisor.full_disks() == [f"{NODE.label}: the disk is full under it"]


def test_output_of_a_failed_start_is_kept(tmp_path: Path) -> None:
    supervisor = Supervisor(tmp_path)
    shell = Shell(NODE, ("sh", "-c", "echo denied; exit 255"))
    supervisor.start(shell, Program(NODE, str(tmp_path), ("true",)))
    deadline = time.monotonic() + 600
    assert supervisor.next_event(deadline) == Line(NODE, "denied")
    assert supervisor.next_event(deadline) == Exit(NODE, 255)
    assert "denied" in str(supervisor.failure(NODE, "ended"))


def test_a_suspension_is_reported_by_the_node_and_stays_out_of_the_log(tmp_path: Path) -> None:
    supervisor = Supervisor(tmp_path)
    supervisor.start(SHELL, Program(NODE, str(tmp_path), ("sh", "-c", "echo $$; exec sleep 600")))
    deadline = time.monotonic() + 600
    try:
        pid = supervisor.next_event(deadline).text
        assert supervisor.suspensions(NODE) == 0
        supervisor.signal(NODE, "STOP")
        while not supervisor.suspensions(NODE):
            assert supervisor.next_event(time.monotonic() + 0.01) is None and time.monotonic() < deadline
        assert "T (stopped)" in Path(f"/proc/{pid}/status").read_text()
    finally:
        supervisor.stop_all()
    assert "batchkv" not in (tmp_path / "kvsclient-node0.log").read_text()
