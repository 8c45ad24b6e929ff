"""Each place that shows a version shows the workspace's, with the commit."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
from logged_servers import Servers, wait_until
from source_trees import VERSION, commit_all, output_of, own_build
from support import CHECKOUT, NAMES, PROGRAMS, run
from test_metrics import fetch

from bench.launcher.deployments.cluster_admin import Cluster
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import shell_for

PLACEHOLDER = "$Format:%H$\n"
# A download of the sources has its commit there.
RECORDED = (CHECKOUT / "common/version/commit.txt").read_text(encoding="utf-8")
COMMIT = "debug" if RECORDED == PLACEHOLDER else f"{RECORDED[:12]}-debug"
SHOWN = f"{VERSION} ({COMMIT})"


def test_programs_status_info_and_metrics_show_one_version(servers: Servers) -> None:
    for name in NAMES:
        assert run(f"batchkv-{name}", "--version") == f"batchkv-{name} {SHOWN}\n"
    server = servers.start("--metrics-listen=127.0.0.1:0")
    assert run("batchkv-admin", "--hosts", server.host, "status").endswith(f"\nversion: {SHOWN}\n")
    assert f"batchkv_version:{VERSION}\r\nbatchkv_commit:{COMMIT}\r\n".encode() in server.ask("INFO", "server")
    assert fetch(server.addresses["metrics"])["batchkv_build_info", VERSION, COMMIT] == 1


def test_the_changelog_has_this_version() -> None:
    assert f"\n## {VERSION}\n" in (CHECKOUT / "CHANGELOG.md").read_text(encoding="utf-8")


@pytest.mark.full
def test_the_status_has_the_version_of_each_member_that_answers(servers: Servers) -> None:
    first, _, last = servers.three("--dead-secs=1000")
    status = ("batchkv-admin", "--hosts", first.host, "status")
    wait_until("all versions", lambda: f"\nversion: {SHOWN} on server 1, 2, 3\n" in run(*status))
    launcher = Cluster(shell_for(Node(0, "server", None), ()), str(PROGRAMS / "batchkv-admin"), (first.host,), 3, 3, ())
    assert [it["version"] for it in launcher.status()["servers"]] == [None] * 3, "the launcher must wait for no member"
    last.kill()
    wait_until("two versions", lambda: f"\nversion: {SHOWN} on server 1, 2; no answer from server 3\n" in run(*status))
    wait_until("two commits", lambda: [it["commit"] for it in json.loads(run(*status, "--json"))["servers"]] == [COMMIT, COMMIT, None])


@pytest.mark.full
def test_a_release_build_names_the_commit_of_its_own_sources(tmp_path: Path) -> None:
    def shown(tree: Path) -> str:
        environment = own_build(tree / "target")
        return output_of("cargo", "run", "--quiet", "--release", cwd=tree, env=environment)

    tree = tmp_path / "tree"
    crate = shutil.copytree(CHECKOUT / "common/version", tree / "version")
    (crate / "Cargo.toml").write_text('[package]\nname = "version"\nedition = "2024"\n')
    (crate / "commit.txt").write_text(PLACEHOLDER)
    (crate / "src/main.rs").write_text('fn main() { print!("{}", version::COMMIT) }')
    (tree / "Cargo.toml").write_text('[workspace]\nresolver = "3"\nmembers = ["version"]\n')
    other = tree / "other/src/lib.rs"
    other.parent.mkdir(parents=True)
    other.touch()
    loose = shutil.copytree(tree, tmp_path / "loose")
    commit = commit_all(tree)
    assert shown(tree) == commit
    other.write_text("// changed")
    assert shown(tree) == f"{commit}-dirty"
    other.write_text("")
    assert shown(tree) == commit
    assert shown(loose.rename(tree / "loose")) == "unknown"
    output_of("sh", "-c", "git archive --prefix=archive/ HEAD | tar -x -C ..", cwd=tree)
    assert shown(tmp_path / "archive") == commit
