"""README's first two runs on one machine, as a new user types them: from an archive, with the real cargo and pip, and with all defaults."""

from __future__ import annotations

import os
import re
import shlex
from pathlib import Path

import pytest
from documents import readme_runs
from source_trees import copy_checkout, output_of
from user_shell import check_course_lines, check_report, read_json

pytestmark = [pytest.mark.full, pytest.mark.packages]
# The settings of test.sh and .ci/run.
OF_TESTS = re.compile(r"RUST(DOC)?FLAGS|RUSTC_WORKSPACE_WRAPPER|CARGO_(PROFILE_.*|BUILD_BUILD_DIR|TARGET_DIR|INCREMENTAL)")
# The second build compiles these crates again: gRPC needs HTTP/2, and the whole server's macros and build scripts have their own copies.
WITH_HTTP2 = {"hyper", "hyper-util"}
OF_MACROS = {"anyhow", "cfg-if", "libc", "num-traits", "once_cell"}


def test_the_first_builds_and_runs(tmp_path: Path) -> None:
    tree = copy_checkout(tmp_path / "my batchkv")
    environment = {name: value for name, value in os.environ.items() if not OF_TESTS.fullmatch(name)}
    compiled = []
    alone, _on_cloudlab, replicated, *_ = readme_runs()
    for command, servers in ((alone, 1), (replicated, 3)):
        said = output_of(*shlex.split(command), "--local", cwd=tree, env=environment)
        files = tree / "logs/latest"
        assert len(read_json(files / "summary.json")["per_server"]) == servers
        check_course_lines(said, files)
        check_report(files)
        compiled.append(set(re.findall(r"Compiling (\S+) (v\S+)", said)))
    first, second = compiled
    again = {name for name, _ in first & second}
    assert "batchkv-server" in again
    others = {name for name in again if not name.startswith("batchkv-")}
    assert others <= WITH_HTTP2 | OF_MACROS, "give both builds the same features, in bench/driver/Cargo.toml"
