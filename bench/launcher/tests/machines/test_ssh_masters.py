"""A study on nodes that only the user's own master connections reach."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from bench.launcher.machines import scripts, ssh_masters
from bench.launcher.machines.nodes import Host, Node
from bench.launcher.machines.shell import shell_for

SSH = '''#!/bin/sh
case "$*" in *ControlPath*) echo 'Permission denied (password).' >&2; exit 255 ;; esac
exec bash -s
'''


def test_the_users_own_connections_serve_if_no_new_login_works(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    nodes = [Node(index, "server", Host(f"node{index}.invalid")) for index in range(2)]
    with ssh_masters.opened(nodes, ()):
        assert b"reached" in shell_for(nodes[1], ()).run(scripts.ask_programs([("echo", "reached")]))
    assert "keep them open" in capsys.readouterr().err
