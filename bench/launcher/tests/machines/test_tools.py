"""Messages name missing tools and the command that installs them; an existing environment is used again."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from bench.launcher.command_line import arguments
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.deployments import kinds
from bench.launcher.programs import queries, tools
from bench.launcher.run import preparation


def test_nothing_is_missing_here() -> None:
    tools.check_tools()


def test_every_missing_tool_is_named() -> None:
    cargo, compiler = tools.missing_tools(None, False, "1.89")
    assert "Rust 1.89" in cargo and tools.RUSTUP in cargo
    assert compiler.endswith(": sudo apt-get update && sudo apt-get install -y build-essential")


@pytest.mark.parametrize(
    ("version", "fits"), [("1.89.0", True), ("1.100.0", True), ("1.75.0", False), ("1.9.0", False)]
)
def test_an_old_cargo_counts_as_missing(version: str, fits: bool) -> None:
    missing = tools.missing_tools(f"cargo {version} (abc 2026-01-01)", True, "1.89")
    assert missing == [] if fits else f"cargo {version} is older than 1.89" in missing[0]


@pytest.mark.parametrize("on_path", [{}, {"bin/cargo": "1.75.0"}])
def test_rustups_cargo_is_found_before_the_next_login(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, on_path: dict[str, str]) -> None:
    for name, version in (on_path | {"bin/cc": "12", ".cargo/bin/cargo": "9.9"}).items():
        program = tmp_path / name
        program.parent.mkdir(parents=True, exist_ok=True)
        program.write_text(f"#!/bin/sh\necho {version}\n")
        program.chmod(0o755)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.delenv("CARGO_HOME", raising=False)
    monkeypatch.delenv("SUDO_UID", raising=False)
    tools.check_tools()
    assert shutil.which("cargo") == str(tmp_path / ".cargo/bin/cargo")


def test_missing_packages_of_the_report_name_the_flag_that_needs_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tools, "VENV", tmp_path / "venv")
    monkeypatch.setattr(tools, "_run_quietly", lambda command: "offline" * ("pip" in command))
    with pytest.raises(LaunchError, match=r"(?s)matplotlib.* could not be installed.*offline.*--no-plots"):
        tools.require(builds=False, draws=True, no_report_flag="--no-plots")
    monkeypatch.setenv("PATH", str(tmp_path))
    tools.require(builds=False, draws=False, no_report_flag="--no-plots")


def test_curl_is_named_before_the_line_that_needs_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("PATH", "CARGO_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.delenv("SUDO_UID", raising=False)
    with pytest.raises(LaunchError, match=r"install -y curl\ncargo .* is missing: curl "):
        tools.check_tools()


def test_least_version_comes_from_the_manifest() -> None:
    assert tools.least_cargo_version('a = 1\nrust-version = "1.89"\n') == "1.89"
    with pytest.raises(LaunchError):
        tools.least_cargo_version("")


# Builds scripts: a client that does not know --engine, and a server that has it unless it is minimal.
CARGO = """\
#!/bin/sh
release="$(dirname "$0")/release"
if [ "$1" = metadata ]; then echo "{\\"target_directory\\":\\"$(dirname "$0")\\"}"; exit; fi
if [ "$1" = --version ]; then echo cargo 9.9; exit; fi
echo "$*" >> "$(dirname "$0")/built"
mkdir -p "$release"
echo 'batchkv-failure {"kind": "part-missing"}' > "$release/failure"
refuse="case \\"\\$*\\" in *--engine*) cat $release/failure; exit 2; esac"
echo '#!/bin/sh' | tee "$release/batchkv-server" > "$release/batchkv-client"
echo 'case "$*" in *--engine*) exit 2; esac' >> "$release/batchkv-client"
case "$*" in *--no-default-features*) echo "$refuse; echo '0.1 (minimal)'" >> "$release/batchkv-server"; esac
chmod +x "$release"/*
"""


@pytest.fixture
def cargo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    program = tmp_path / "cargo"
    program.write_text(CARGO)
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    return program


def test_the_programs_are_built_as_they_are_measured(cargo: Path) -> None:
    assert tools.build(["batchkv-server", "batchkv-client"]) == cargo.parent / "release"
    built = "build --release --package batchkv-server --package batchkv-driver\n"
    assert (cargo.parent / "built").read_text() == built
    cargo.write_text("#!/bin/sh\nexit 101\n")
    with pytest.raises(LaunchError, match="the build failed"):
        tools.build(["batchkv-server"])


def test_a_server_is_built_with_what_flags_need_and_keeps_it(cargo: Path) -> None:
    def builds(*argv: str, minimal: bool = True) -> list[str]:
        (cargo.parent / "built").unlink(missing_ok=True)
        deployment, _ = preparation.prepare_programs(kinds.choose(arguments.parse(["--local", *argv])), 1, minimal)
        assert ("--engine" in deployment.config.server_args) == ("--engine" in argv)
        lines = (cargo.parent / "built").read_text().splitlines()
        return ["minimal" if line.endswith(" --no-default-features") else "whole" for line in lines]

    assert builds() == ["minimal"]
    assert builds("--engine", "lsm") == ["minimal", "whole"]
    assert builds() == ["whole"]
    shutil.rmtree(cargo.parent / "release")
    assert builds(minimal=False) == ["whole"]


@pytest.mark.parametrize(
    ("cores", "minimal", "minutes"), [(1, True, "4 to 9"), (2, True, "2 to 5"), (2, False, "5 to 10"), (64, True, "1 to 2")]
)
def test_the_first_build_says_how_long_it_takes(cores: int, minimal: bool, minutes: str) -> None:
    assert tools.first_build_text(cores, minimal).endswith(f"takes about {minutes} min")


def test_package_names() -> None:
    text = '# why\nmatplotlib==3.10; python_version < "3.11"\nmatplotlib==3.11\npytest>=9\n'
    assert tools.package_names(text) == ["matplotlib", "pytest"]


@pytest.mark.full
def test_the_environment_is_made_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    requirements = tmp_path / "requirements.txt"
    requirements.write_text("# nothing needed\n")
    python = tools.ensure_venv(requirements, tmp_path / "venv")
    assert python.exists()
    run = tools._run_quietly
    monkeypatch.setattr(tools, "_run_quietly", lambda command: pytest.fail("set up again") if "-m" in command else run(command))
    assert tools.ensure_venv(requirements, tmp_path / "venv") == python


@pytest.mark.parametrize("change", ["none", "removed", "upgraded"])
def test_an_environment_is_made_anew_only_if_its_python_has_changed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str) -> None:
    run, installs = tools._run_quietly, []

    def without_pip(command: list[str]) -> str:
        if "pip" in command:
            installs.append(command)
            return ""
        return run([*command, "--without-pip"])

    monkeypatch.setattr(tools, "_run_quietly", without_pip)
    requirements, venv = tmp_path / "requirements.txt", tmp_path / "venv"
    requirements.touch()
    python = tools.ensure_venv(requirements, venv)
    (packages,) = (venv / "lib").iterdir()
    (venv / "own").touch()
    if change == "removed":
        python.unlink()
        python.symlink_to(tmp_path / "gone")
    elif change == "upgraded":
        packages.rename(packages.with_name("python3.9"))
    else:
        requirements.write_text("# other packages\n")
    assert tools.ensure_venv(requirements, venv).exists() and packages.exists()
    assert (len(installs), (venv / "own").exists()) == (2, change == "none")


def test_the_target_of_a_linked_environment_is_never_emptied(tmp_path: Path) -> None:
    shared = tmp_path / "shared"
    shared.mkdir()
    (shared / "own").touch()
    (tmp_path / "venv").symlink_to(shared)
    with pytest.raises(LaunchError, match="remove the link"):
        tools.ensure_venv(shared / "own", tmp_path / "venv")
    assert (shared / "own").exists()


def test_a_failed_install_names_package_and_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    requirements = tmp_path / "requirements.txt"
    requirements.write_text("matplotlib==3\n")
    monkeypatch.setattr(tools, "_run_quietly", lambda command: "offline" * ("pip" in command))
    with pytest.raises(LaunchError) as error:
        tools.ensure_venv(requirements, tmp_path / "venv")
    assert "matplotlib could not be installed; by hand: " in str(error.value)
    assert f"pip install -r {requirements}" in str(error.value)


@pytest.mark.parametrize("own_name", ["", "program: "])
def test_flags_that_a_program_refuses(tmp_path: Path, own_name: str) -> None:
    program = tmp_path / "program"
    program.write_text(f'#!/bin/sh\n[ "$1" = --check ] || {{ echo {own_name}no $1 >&2; exit 2; }}\n')
    program.chmod(0o755)
    queries.check_flags(program, ())
    with pytest.raises(UsageError, match=r"^program: no --bogus"):
        queries.check_flags(program, ("--bogus",))
