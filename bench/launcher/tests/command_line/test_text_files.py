"""The encodings of the files that a command line names."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.launcher.command_line.arguments import parse
from bench.launcher.common import text_file
from bench.launcher.common.errors import UsageError
from bench.launcher.machines.nodes import parse_hosts_file

TEXT = "# café\nseed = 1\n"


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(("mark", "encoding"), [("", "utf-8"), ("\ufeff", "utf-8"), ("\ufeff", "utf-16-le"), ("\ufeff", "utf-16-be")])
def test_a_text_is_the_same_in_each_allowed_form(tmp_path: Path, mark: str, encoding: str, line_end: str) -> None:
    path = tmp_path / "file"
    path.write_bytes((mark + TEXT.replace("\n", line_end)).encode(encoding))
    assert text_file.read(path) == text_file.read_lossy(path) == TEXT


@pytest.mark.parametrize("text", [TEXT, "seed = 1\n"])
@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32"])
def test_utf_16_without_a_mark_is_refused_with_the_cure(tmp_path: Path, encoding: str, text: str) -> None:
    path = tmp_path / "file"
    path.write_bytes(text.encode(encoding))
    for flag in ("--config", "-P"):
        with pytest.raises(UsageError, match="save it as UTF-8"):
            parse([flag, str(path)])
    with pytest.raises(UsageError, match="save it as UTF-8"):
        parse_hosts_file(path)


@pytest.mark.parametrize("code", ["001A", "0085", "2028", "2029"])
def test_an_invisible_separator_is_named_and_hides_no_setting(tmp_path: Path, code: str) -> None:
    path = tmp_path / "file"
    path.write_text(f"\n# a comment{chr(int(code, 16))}seed = 1\n", encoding="utf-8")
    for read in (lambda: parse(["--config", str(path)]), lambda: parse(["-P", str(path)]), lambda: parse_hosts_file(path)):
        with pytest.raises(UsageError, match=f"line 2 has the invisible character U.{code}"):
            read()


def test_only_the_lossy_reader_takes_latin_1(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(TEXT.encode("latin-1"))
    assert text_file.read_lossy(path) == TEXT.replace("é", "\ufffd")
    with pytest.raises(ValueError, match="save it as UTF-8"):
        text_file.read(path)


def test_joined_property_files_keep_their_keys(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes("recordcount=1\n".encode("utf-8-sig") + "operationcount=2\n".encode("utf-8-sig"))
    assert parse(["-P", str(path)]).client_args == ("-p", "recordcount=1", "-p", "operationcount=2")
