"""The engine and the programs work on ARM, and the client library compiles for macOS.

QEMU shows neither ARM's speed nor its memory ordering. The models of loom cover the ordering.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
from pathlib import Path

import pytest
from source_trees import output_of, own_build
from support import CHECKOUT, NO_TIME_LIMIT, Launcher
from user_shell import check_summary, read_json, write_script

TOOLCHAIN = CHECKOUT / ".cache/cross/bin"
BUILD = CHECKOUT / ".cache/cross-build"
# These are stable in the Rust that the project requires, but not yet in the older one of TOOLCHAIN.
LATER_FEATURES = "atomic_try_update,str_from_utf16_endian"
ARM = "aarch64-unknown-linux-gnu"
MAC = "aarch64-apple-darwin"
LINKER = "aarch64-linux-gnu-gcc"
QEMU = "qemu-aarch64-static"
ADDRESS_SPACE_BYTES = 3 << 30
# Each case of a property test makes a store, which takes QEMU over a second.
PROPERTY_CASES = 4
MISSING = [str(tool) for tool in (TOOLCHAIN / "cargo", LINKER, QEMU) if not shutil.which(tool)]

pytestmark = [
    pytest.mark.full,
    pytest.mark.packages,
    pytest.mark.skipif(bool(MISSING), reason=f"./test.sh --install-system-packages installs {MISSING}"),
]
each_page_size = pytest.mark.parametrize("page_bytes", [4096, 65536])


def cargo(target: str, line: str, code: int = 0) -> str:
    # Only our crates get the features, because a dependency without `std` does not know those of `String`.
    wrapper = BUILD / "with-later-features"
    BUILD.mkdir(parents=True, exist_ok=True)
    write_script(wrapper, f'exec "$@" -Z "crate-attr=feature({LATER_FEATURES})"')
    environment = own_build(BUILD) | {
        "PATH": f"{TOOLCHAIN}:{os.environ['PATH']}",
        "RUSTC_WORKSPACE_WRAPPER": str(wrapper),
        "RUSTC_BOOTSTRAP": "1",
        "RUSTFLAGS": "-D warnings -C lto=off",
        "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER": LINKER,
    }
    return output_of("cargo", *line.split(), "--locked", "--ignore-rust-version", f"--target={target}", env=environment, code=code)


def emulated(program: Path | str, page_bytes: int) -> list[str]:
    # With larger pages than the host's, any Rust program crashes in QEMU 7.2 when it prints a backtrace.
    return [QEMU, "-E", "RUST_BACKTRACE=0", "-L", "/usr/aarch64-linux-gnu", "-p", str(page_bytes), str(program)]


@pytest.fixture(scope="module")
def programs() -> Path:
    """The programs that run-cluster.sh builds first."""
    cargo(ARM, "build --package=batchkv-server --package=batchkv-driver --no-default-features")
    return BUILD / ARM / "debug"


def test_the_server_prefetches_on_arm(programs: Path) -> None:
    code = output_of("aarch64-linux-gnu-objdump", "--disassemble", "--demangle", programs / "batchkv-server")
    prefetching = [function.partition("\n")[0] for function in code.split("\n\n") if "prfm\tpldl1keep" in function]
    assert any("batchkv_store::partitioned" in name for name in prefetching), prefetching


@each_page_size
def test_the_engines_tests_pass_on_arm(page_bytes: int) -> None:
    built = cargo(ARM, "test --package=batchkv-store --no-run --message-format=json-render-diagnostics")
    programs = [emulated(json.loads(path), page_bytes) for path in re.findall(r'"executable":(".*?")', built)]
    tests = [(it, name) for it in programs for name in re.findall(r"^(\S+): test$", output_of(*it, "--list"), re.MULTILINE)]
    assert tests
    # QEMU keeps a descriptor for each page that was ever mapped, and each store reserves up to 64 GiB. So each test gets a
    # process of its own, with little address space.
    for program, name in tests:
        command = ("env", f"PROPTEST_CASES={PROPERTY_CASES}", "prlimit", f"--as={ADDRESS_SPACE_BYTES}", *program)
        assert "1 passed" in output_of(*command, "--include-ignored", "--exact", name, cwd=CHECKOUT / "storage/store")


@each_page_size
def test_a_checked_run_passes_on_arm(programs: Path, page_bytes: int, tmp_path: Path) -> None:
    for name in ("batchkv-server", "batchkv-client"):
        write_script(tmp_path / name, f'exec {shlex.join(emulated(programs / name, page_bytes))} "$@"')
    launcher = Launcher(tmp_path, tmp_path / "logs")
    load = ("--workload=A", "--records=20000", "--value-bytes=16..2000", "--in-flight=2048", "--operations=100000")
    done = launcher.run("--local", "--no-plots", *NO_TIME_LIMIT, *load, "--audit", "--check-linearizability=0.1")
    assert done.returncode == 0, done.stdout + done.stderr
    summary = read_json(launcher.latest / "summary.json")
    check_summary(summary)
    passed = {line["rule"] for line in summary["checked"] if line["state"] == "passed"}
    assert {"wrong-values", "lost-writes", "not-linearizable"} <= passed


def test_the_client_library_compiles_for_macos() -> None:
    cargo(MAC, "check --package=batchkv-client --no-default-features")


def test_a_program_for_macos_says_that_it_needs_linux() -> None:
    said = cargo(MAC, "check --package=batchkv-server --package=batchkv-driver --no-default-features", code=101)
    first_error = next(line for line in said.splitlines() if line.startswith("error"))
    assert "batchkv's programs need Linux" in first_error, said
