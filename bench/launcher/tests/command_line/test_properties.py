"""YCSB's property files on the command line of run-cluster.sh."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from bench.launcher.command_line import properties
from bench.launcher.command_line.arguments import parse
from bench.launcher.common.errors import UsageError
from bench.launcher.common.passwords import hidden
from bench.launcher.run.command import repeatable


def test_separators_comments_continuations_and_escapes() -> None:
    text = "# no\\\na=1\n  ! no\nb : 2\n\nc\t3 \nd = = 4\ne=5\\\n   #6\\\\\nf\\ \\=g=\\u0041\\t\\x\nh\ni=7\\"
    expected = {"a": "1", "b": "2", "c": "3 ", "d": "= 4", "e": "5#6\\", "f =g": "A\tx", "h": "", "i": "7"}
    assert properties.parse(text) == expected


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "latin-1"])
def test_a_file_becomes_words_that_repeat_the_run_without_it(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "my workload"
    file.write_bytes("recordcount=1\r\n# café\roperationcount 2 \r\ndb.passwd=secret".encode(encoding))
    argv = ["-p", "recordcount=9", "-P", str(file), "--seed", "3"]
    config = parse(argv)
    assert config.client_args == ("-p", "recordcount=9", "-p", "operationcount=2", "-p", "db.passwd=")
    assert parse(["1", "1", "", shlex.join(argv[:4])]).client_args == config.client_args
    file.unlink()
    assert parse(shlex.split(repeatable(argv, config))[1:]) == config


@pytest.mark.parametrize(("line", "said"), [("-P", "needs a value"), ("-P /nonexistent", "cannot be read"), ("-p a", "KEY=VALUE")])
def test_wrong_usage_is_named(line: str, said: str) -> None:
    with pytest.raises(UsageError, match=said):
        parse(line.split())


def test_the_flags_of_ycsb_are_properties_only_beside_properties() -> None:
    argv = ["-threads", "4", "-p", "batch.size=8", "--client-args", "-target 500"]
    config = parse(argv)
    assert config.client_args == ("-p", "target=500", "-p", "threadcount=4", "-p", "batch.size=8")
    assert parse(["-threads", "4"]).passed_on == (("-threads", "4"),)
    with pytest.raises(UsageError, match="--rate"):
        parse(["-target", "500"])


@pytest.mark.parametrize("line", ["-p redis.host=kv1", "-p recordcount=1 -db redis"])
def test_a_property_that_names_another_store_is_refused(line: str) -> None:
    with pytest.raises(UsageError, match="--target"):
        parse(line.split())


def test_studies_label_and_show_properties_as_they_act() -> None:
    assert properties.spelled_out(["-threads", "4", "--secs", "1"]) == ["--secs", "1", "-p", "threadcount=4"]
    assert hidden("redis.password=sesame") == "redis.password=***"
    assert "workload=core" not in parse(["-p", "workload=core"]).client_args
