"""Flags of a run from a file."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.launcher.command_line.arguments import Config, parse
from bench.launcher.common.errors import UsageError


def of_file(tmp_path: Path, text: str, *typed: str) -> Config:
    path = tmp_path / "run.toml"
    path.write_text(text)
    return parse(["--config", str(path), *typed])


def test_keys_are_flags_and_events_a_list(tmp_path: Path) -> None:
    text = """servers = 3\nlocal = true\nstrict = false\nsecs = 9\nhosts-too = ["a", "b"]
        events = ["1s kill leader and 2s restart", "3s pause 0 1s"]"""
    config = of_file(tmp_path, text)
    assert (config.servers, config.local, config.strict) == (3, True, False)
    assert config.passed_on == (("--secs=9",), ("--hosts-too=a,b",))
    assert [event.text for event in config.events] == ["1s kill leader", "2s restart", "3s pause 0 1s"]


def test_flags_override_the_file(tmp_path: Path) -> None:
    text = "servers = 3\nsecs = 9\ntheta = 0.5\nreads = 'any'\nevents = ['1s kill 0']"
    typed = ("2", "--secs", "5", "--client-args", "-theta 0.9", "--event", "2s kill 1")
    config = of_file(tmp_path, text, *typed)
    assert (config.servers, config.client_args) == (2, ("-theta", "0.9"))
    assert config.passed_on == (("--reads=any",), ("--secs", "5"))
    assert [event.text for event in config.events] == ["2s kill 1"]


def test_false_says_no(tmp_path: Path) -> None:
    text = "load = false\nno-verify = false\naudit = true\nno-plots = false\nstrict = false\nlocal = true"
    config = of_file(tmp_path, text)
    assert config.passed_on == (("--no-load",), ("--verify",), ("--audit",))
    assert (config.plots, config.strict, config.local) == (True, False, True)
    assert not of_file(tmp_path, "plots = false").plots
    config = of_file(tmp_path, "load = false\nevents = ['1s kill leader']")
    assert (config.passed_on, len(config.events)) == ((("--no-load",),), 1)
    # The command line overrides the file here, too.
    assert not of_file(tmp_path, "strict = true", "--no-strict").strict


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_may_come_from_any_editor(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "run.toml"
    path.write_bytes("servers = 3  \r\nhosts-file = '~/nodes'\r\n".encode(encoding))
    config = parse(["--config", str(path)])
    assert (config.servers, config.hosts_file) == (3, Path.home() / "nodes")


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("servers 3", "run.toml cannot be read: "),
        ("secs = 2020-01-01", "secs is .*; allowed are a number, a text and a list of these, or true and false"),
        ("logs = false", "logs is False; allowed are a number, a text"),
        ("events = ['soon']", "it is TIME WHAT"),
        ("hosts = 'a:1'", "'--hosts=a:1' is set by run-cluster.sh itself"),
        ("servers = 0", "--servers is '0'"),
    ],
)
def test_errors_name_the_value(tmp_path: Path, text: str, complaint: str) -> None:
    with pytest.raises(UsageError, match=complaint):
        of_file(tmp_path, text)
