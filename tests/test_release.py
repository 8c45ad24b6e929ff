"""What the last release's manual shows still works: its commands and flags, its Rust programs, and its clients.

server/tests/it/rolling_restarts.rs upgrades its clusters, and server/tests/it/old_directories.rs opens its data.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from documents import FENCED, commands
from logged_servers import Servers
from source_trees import RELEASED_COMMIT, output_of, side_build
from support import CHECKOUT, NO_TIME_LIMIT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent
from test_documents import execute, unknown_flags

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]

# The manual's snippets stand in a function that has a client. Most of them leave their imports out.
SNIPPETS_START = """#![allow(unused)]
use batchkv_client::*;
fn main() {}
async fn snippets(client: Client) -> Result<(), Box<dyn std::error::Error>> {
"""


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The release's manual, examples and manifest."""
    tree = tmp_path_factory.mktemp("release")
    paths = ("README.md", "docs", "client/examples", "Cargo.toml")
    output_of("git", "-c", "core.autocrlf=false", "archive", "--output", tree / "files.tar", RELEASED_COMMIT, *paths)
    output_of("tar", "-xf", "files.tar", cwd=tree)
    return tree


@pytest.fixture(scope="module")
def released_programs() -> Path:
    return Path(subprocess.check_output([CHECKOUT / "tests/released-programs.sh"], text=True).strip())


def manual(tree: Path) -> list[Path]:
    return [tree / "README.md", *sorted((tree / "docs").glob("*.md"))]


def test_the_commands_and_flags_of_its_manual_work(release: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    """test_documents.py executes the commands that today's documents still have."""
    released_commands = commands(manual(release))
    assert len(released_commands) > 100
    for command in sorted(set(released_commands) - set(commands())):
        execute(command, tmp_path_factory.mktemp("command"))
    misspelt = release / "misspelt.md"
    misspelt.write_text("`--listen` and `--never-released`")
    assert unknown_flags([*manual(release), misspelt], tmp_path_factory.mktemp("pages")) == {"misspelt.md": {"--never-released"}}


def test_its_rust_programs_compile_with_the_dependency_that_cargo_add_wrote(release: Path, tmp_path: Path) -> None:
    (version,) = re.findall(r'^version = "(.+)"$', (release / "Cargo.toml").read_text(encoding="utf-8"), re.MULTILINE)
    programs = shutil.copytree(release / "client/examples", tmp_path / "src/bin")
    blocks = [block for page in manual(release) for language, block in FENCED.findall(page.read_text()) if language == "rust"]
    snippets = "".join(f"{{\n{block}}}\n" for block in blocks if "fn main" not in block)
    assert "put_with_ttl" in snippets
    (programs / "snippets.rs").write_text(f"{SNIPPETS_START}{snippets}Ok(())\n}}\n")
    # Without TLS the check compiles no C code. The interface is the same.
    (tmp_path / "Cargo.toml").write_text(f"""
        [package]
        name = "users-programs"
        edition = "2024"
        [dependencies]
        batchkv-client = {{ version = "{version}", path = {json.dumps(str(CHECKOUT / "client"))}, default-features = false }}
        tokio = {{ version = "1", features = ["macros", "rt-multi-thread"] }}
        http-body-util = "*"
        hyper = {{ version = "*", features = ["http1", "server"] }}
        hyper-util = {{ version = "*", features = ["tokio"] }}
        [workspace]
    """)
    shutil.copy(CHECKOUT / "Cargo.lock", tmp_path)
    side_build("users-programs", tmp_path, "cargo", "check", "--quiet", "--bins")


@pytest.mark.loaded_cluster
@pytest.mark.parametrize("released_side", ["clients", "servers"])
def test_its_clients_and_servers_work_with_todays(released_programs: Path, tmp_path: Path, released_side: str) -> None:
    client_programs, server_programs = (released_programs, PROGRAMS) if released_side == "clients" else (PROGRAMS, released_programs)

    def client(host: str, *words: object) -> str:
        return output_of(client_programs / "batchkv-client", *words, "--hosts", host)

    def admin(host: str, *words: object) -> str:
        return output_of(client_programs / "batchkv-admin", "--hosts", host, *words)

    with Servers(tmp_path, server_programs / "batchkv-server") as servers:
        single = servers.start().host
        cluster = servers.three("--partitions=4")[1].host
        for host in (single, cluster):
            load = ("--records=500", "--operations=2000", "--in-flight=64", "--audit", "--mix=read=0.5,update=0.3,incr=0.2")
            client(host, *load, *NO_TIME_LIMIT, "--output", tmp_path / host)
            assert client(host, "put", "fruit", "apple", "--if-absent", "--ttl=1h").startswith("stored as version")
            assert client(host, "incr", "visits", 5) == "5\n"
            assert client(host, "keys", "--prefix=fru") == "fruit\n"
            assert output_of(server_programs / "batchkv-server", "--version").split()[1] in admin(host, "status")
        admin(cluster, "verify")
        admin(cluster, "backup", tmp_path / "backup")
        restored = servers.start("--cluster", "--bootstrap", "--replicas=1").host
        admin(restored, "status", "--wait", RUN_SECS_MAX)
        admin(restored, "restore", tmp_path / "backup")
        assert re.fullmatch(r"apple\s*ttl \d+ms\s*", client(restored, "get", "fruit", "--with-ttl"))
