"""The first commands on imitations of macOS and WSL2."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

import pytest
from source_trees import commit_all, output_of
from support import BY_COUNT, CHECKOUT, SHORT, Launcher
from user_shell import check_summary, read_json, write_script

NEEDS_LINUX = "batchkv's programs need Linux: use a Linux virtual machine or container, or node0 on CloudLab"
# As WSL2's mirrored network, this namespace does not refuse connections to closed ports.
DROP_RESETS = 'ip link set lo up && iptables -A OUTPUT -p tcp --tcp-flags RST RST -j DROP && exec "$@"'


@pytest.mark.parametrize("script", ["run-cluster.sh", "run-study.sh", "test.sh", "bench/results.sh"])
@pytest.mark.parametrize("imitation", ["old Python", "new Python"])
def test_a_script_on_macos_prints_one_sentence(script: str, imitation: str, tmp_path: Path) -> None:
    if imitation == "old Python":
        write_script(tmp_path / "uname", "echo Darwin")
        write_script(tmp_path / "python3", "exit 1")
    else:
        (tmp_path / "sitecustomize.py").write_text("import os; del os.sched_getaffinity")
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "PYTHONPATH": str(tmp_path)}
    (line,) = output_of(f"./{script}", "--help", env=environment, code=1).splitlines()
    assert line.startswith(f"{Path(script).name}: {NEEDS_LINUX}")


def test_a_python_that_prints_at_its_start_is_accepted(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text("print('Welcome')")
    assert "Usage" in output_of("./test.sh", "--help", env=os.environ | {"PYTHONPATH": str(tmp_path)})


def test_the_package_refuses_macos_before_it_compiles() -> None:
    as_on_macos = "import runpy, sys; sys.platform = 'darwin'; runpy.run_path('setup.py')"
    assert output_of(sys.executable, "-c", as_on_macos, code=1) == f"{NEEDS_LINUX}\n"


@pytest.mark.full
def test_a_clone_with_autocrlf_keeps_the_bytes_of_scripts_and_test_data(tmp_path: Path) -> None:
    files = {"run-cluster.sh": b"a\n", "plots/tests/data/unix.csv": b"a\n", "tests/data/windows.csv": b"a\r\n"}
    origin = tmp_path / "origin"
    for name, content in files.items():
        (origin / name).parent.mkdir(parents=True, exist_ok=True)
        (origin / name).write_bytes(content)
    shutil.copy(CHECKOUT / ".gitattributes", origin)
    commit_all(origin)
    output_of("git", "clone", "-c", "core.autocrlf=true", origin, tmp_path / "clone")
    assert {name: (tmp_path / "clone" / name).read_bytes() for name in files} == files


@pytest.mark.full
@pytest.mark.skipif(
    os.geteuid() != 0 or not all(map(shutil.which, ("ip", "iptables", "redis-server"))),
    reason="needs root, iproute2, iptables and Redis",
)
@pytest.mark.parametrize("store", ["batchkv", "redis"])
def test_a_run_works_where_closed_ports_are_silent(real: Launcher, store: str) -> None:
    command = real.command("2", "2", "--store", store, "--local", "--no-plots", *SHORT, *BY_COUNT)
    output_of("unshare", "--net", "sh", "-c", DROP_RESETS, "sh", *command)
    check_summary(read_json(real.latest / "summary.json"))
