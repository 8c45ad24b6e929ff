"""Fixtures for the studies in turns."""

from __future__ import annotations

from pathlib import Path

import pytest
from mock_runs import MockRuns

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import parse
from bench.launcher.programs import versions
from bench.launcher.study.cluster_studies import idle
from bench.launcher.study.engine.execution import Execution
from bench.launcher.study.engine.runner import Runner


@pytest.fixture
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> MockRuns:
    mock = MockRuns(tmp_path / "studies", tmp_path)
    monkeypatch.setenv("BATCHKV_CALLED_FROM", str(tmp_path))
    monkeypatch.setattr(Execution, "execute", lambda execution, _: mock.execute(execution))
    monkeypatch.setattr(Runner, "check", lambda _, request: flags.client_settings(parse(request.words)))
    monkeypatch.setattr(versions, "check_bin_dir", lambda *_: None)
    monkeypatch.setattr(idle, "measure", lambda *_, **__: "idle")
    monkeypatch.setattr(Runner, "check_node_software", lambda *_: None)
    return mock
