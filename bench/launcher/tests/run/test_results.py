"""A run's directory and its closing lines."""

from __future__ import annotations

import json
import shutil
from datetime import datetime
from pathlib import Path

import pytest

from bench.launcher.common.errors import LaunchError
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import shell_for
from bench.launcher.result_files import results

NOW = datetime(2026, 11, 21, 3, 4, 5)


def test_run_directories_are_unique_and_latest_follows(tmp_path: Path) -> None:
    logs = tmp_path / "new" / "logs"
    first = results.make_run_dir(logs, NOW)
    second = results.make_run_dir(logs, NOW)
    assert (first.name, second.name) == ("2026-11-21-030405", "2026-11-21-030405-2")
    assert (logs / "latest").readlink() == Path(second.name)
    assert sorted(path.name for path in logs.iterdir()) == [first.name, second.name, "latest"]


def test_too_little_free_disk_space_fails_before_the_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    usage = shutil.disk_usage(tmp_path)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(free=5 << 20))
    with pytest.raises(LaunchError, match=r"only 5 MiB are free at .*, and a run needs"):
        results.check_logs(tmp_path / "logs")
    assert list(tmp_path.iterdir()) == []


def test_the_servers_parts_of_a_relative_data_directory_are_all_copied_back(tmp_path: Path) -> None:
    run_dir = results.make_run_dir(tmp_path, NOW)
    for index in range(2):
        data = tmp_path / f"{index}/results/my data/node{index}"
        data.mkdir(parents=True)
        (data / "journal").write_text(str(index))
        results.gather(shell_for(Node(index, "server", None), ()), str(tmp_path / str(index)), run_dir)
    assert [path.read_text() for path in sorted(run_dir.glob("my data/*/journal"))] == ["0", "1"]


def test_latest_that_is_no_link_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "latest").mkdir()
    with pytest.raises(LaunchError, match="is not a link"):
        results.make_run_dir(tmp_path, NOW)


def test_closing_lines(tmp_path: Path) -> None:
    file = tmp_path / "summary.json"
    servers = [{"median_ops_per_sec": 6900000.4}, {"median_ops_per_sec": 6300000.4}]
    file.write_text(json.dumps({"per_server": servers}))
    assert results.closing_lines(file) == [
        "node0 median 6900000 op/s",
        "node1 median 6300000 op/s",
        "",
        "total 13200001 op/s",
    ]


@pytest.mark.parametrize("text", ["", "{}", '{"per_server": [{}]}', '{"per_server": 1}'])
def test_no_closing_lines_without_a_summary(tmp_path: Path, text: str) -> None:
    file = tmp_path / "summary.json"
    assert results.closing_lines(file) == []
    file.write_text(text)
    assert results.closing_lines(file) == []


def test_a_total_that_differs_from_the_mean_is_explained(tmp_path: Path) -> None:
    path = tmp_path / "summary.json"
    path.write_text('{"ops_per_sec": 94, "per_server": [{"median_ops_per_sec": 100}]}')
    assert results.closing_lines(path) == [results.RATES_NOTE, "node0 median 100 op/s", "", "total 100 op/s"]


def test_a_run_with_bridges_prints_no_per_server_medians(tmp_path: Path) -> None:
    path = tmp_path / "summary.json"
    path.write_text('{"ops_per_sec": 94, "per_server": [{"median_ops_per_sec": 100}], "flags": {"hosts": "bridge://a:1,b:1"}}')
    assert results.closing_lines(path) == [results.BRIDGED_RATES_NOTE, "", "total 100 op/s"]
