"""Prepares a run: checks the tools, builds the programs, installs the virtual environment.

As a program, `python3 -m bench.launcher.programs.tools FILE...` checks the tools and installs requirement files.
"""

from __future__ import annotations

import hashlib
import math
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from bench.launcher.common import installation, status_line
from bench.launcher.common.errors import LaunchError
from bench.launcher.common.sudo_user import as_owner_of
from bench.launcher.common.system_packages import install_command
from bench.launcher.common.terminal import note, run_shown
from bench.launcher.programs.names import SERVER_BINARY

CHECKOUT = installation.SOURCES
VENV = CHECKOUT / ".venv"
PLOT_REQUIREMENTS = CHECKOUT / "plots" / "requirements.txt"
# The packages whose name differs from their program's.
PACKAGES = {"batchkv-client": "batchkv-driver"}
# The time that the first build of client and server takes on one core, with a minimal server and with a whole one.
# These are upper estimates, for a Xeon of 2.0 GHz on a busy host. A fast CPU needs about half.
FIRST_BUILD_CPU_SECS = {True: 500, False: 1100}
# What a server's version says if the server lacks its optional parts.
MINIMAL = "(minimal)"
# Fails in an environment whose Python is too old, or is no longer the version for which the packages were installed.
VENV_CHECK = (
    "import os, sys, sysconfig; "
    "sys.exit(sys.version_info < (3, 10) or sys.prefix == sys.base_prefix or not os.path.isdir(sysconfig.get_path('purelib')))"
)
RUSTUP = "curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y"


def least_cargo_version(manifest: str) -> str:
    """The `rust-version` that Cargo.toml declares."""
    match = re.search(r'^rust-version = "([\d.]+)"', manifest, re.MULTILINE)
    if match is None:
        raise LaunchError("Cargo.toml declares no rust-version")
    return match[1]


def missing_tools(cargo_version: str | None, has_compiler: bool, least_cargo: str) -> list[str]:
    """A sentence for each missing tool, with the command that installs it.

    `cargo_version` is the output of `cargo --version`.
    """
    compiler_problem = None if has_compiler else f"a C compiler (cc) is missing: {install_command('build-essential')}"
    return list(filter(None, [_cargo_problem(cargo_version, least_cargo), compiler_problem]))


def _cargo_problem(version: str | None, least: str) -> str | None:
    found = re.search(r"\d+(\.\d+)+", version or "")
    if found is None:
        return f"cargo (Rust {least} or newer) is missing: {RUSTUP}"
    if _version(found[0]) < _version(least):
        return f"cargo {found[0]} is older than {least}: `rustup update stable`, or, where there is no rustup, {RUSTUP}"
    return None


def _version(text: str) -> tuple[int, ...]:
    return tuple(int(part) for part in text.split("."))


def require(builds: bool, draws: bool, no_report_flag: str) -> None:
    """Checks the tools for a build and for a report, and installs the report's packages. Call it before the first run.

    Raises a LaunchError that names all missing tools at once.
    """
    if installation.IS_INSTALLED:
        return
    missing = _missing_build_tools() if builds else []
    try:
        if draws and not _has_requirements(VENV, PLOT_REQUIREMENTS):
            _make_venv(VENV)
            if not missing:
                note(f"installing the Python packages for the report into {VENV}, once")
                _install(PLOT_REQUIREMENTS, VENV)
    except LaunchError as error:
        missing += [str(error), f"Only the report needs that, and {no_report_flag} leaves the report out."]
    if missing:
        raise LaunchError("\n".join([*missing, "Install what is missing, and then repeat the command."]))


def check_tools() -> None:
    """Raises a LaunchError that names every tool that a build lacks."""
    if missing := _missing_build_tools():
        raise LaunchError("\n".join(missing))


def _missing_build_tools() -> list[str]:
    """Puts rustup's cargo on PATH if the one there does not suffice."""
    least = least_cargo_version((CHECKOUT / "Cargo.toml").read_text(encoding="utf-8"))
    version = _cargo_version()
    if _cargo_problem(version, least):
        # rustup changes PATH only for later logins, and not for every shell.
        cargo_home = os.environ.get("CARGO_HOME") or os.path.expanduser("~/.cargo")
        os.environ["PATH"] = f"{cargo_home}/bin:{os.environ.get('PATH', os.defpath)}"
        version = _cargo_version()
    missing = missing_tools(version, shutil.which("cc") is not None, least)
    if _cargo_problem(version, least) and not shutil.which("curl"):
        missing.insert(0, f"curl, which downloads Rust, is missing: {install_command('curl')}")
    return missing


def _cargo_version() -> str | None:
    try:
        done = subprocess.run(
            ["cargo", "--version"], cwd=CHECKOUT, capture_output=True, text=True, check=True, **as_owner_of(CHECKOUT)
        )
    except (OSError, subprocess.CalledProcessError):
        return None
    return done.stdout


def own_programs(programs: Sequence[str], minimal: bool = False) -> Path:
    """The directory of these programs. A checkout builds them first; see `build`."""
    if installation.IS_INSTALLED:
        paths = [installation.installed_program(name) for name in programs]
        return paths[0].parent
    check_tools()
    return build(programs, minimal)


def build(programs: Iterable[str], minimal: bool = False) -> Path:
    """Builds these programs with the settings of all published measurements, and returns their directory.

    A `minimal` server is compiled in half the time, because it lacks what most runs do not need. It never replaces a
    whole one.
    """
    directory = _target_directory() / "release"
    is_whole = _is_whole(directory / SERVER_BINARY)
    minimal = minimal and not is_whole
    if not (minimal or is_whole) or not all((directory / program).exists() for program in programs):
        cores = len(os.sched_getaffinity(0))
        note(first_build_text(cores, minimal))
        status_line.enter(status_line.Step.BUILD, _first_build_secs(cores, minimal))
    flags = [word for program in programs for word in ("--package", PACKAGES.get(program, program))]
    if minimal:
        flags.append("--no-default-features")
    if run_shown(["cargo", "build", "--release", *flags], sys.stderr, cwd=CHECKOUT, **as_owner_of(CHECKOUT)) != 0:
        raise LaunchError("the build failed: see above")
    return directory


def _is_whole(server: Path) -> bool:
    """Whether this server is there, and has its optional parts."""
    if not server.exists():
        return False
    version = subprocess.run([server, "--version"], capture_output=True, text=True, check=False)
    return MINIMAL not in version.stdout


def first_build_text(cores: int, minimal: bool) -> str:
    """A message for users who wait for the first build."""
    minutes = _first_build_secs(cores, minimal) / 60
    span = f"{round(minutes / 2)} to {math.ceil(minutes)}"
    return f"compiling batchkv, once; with {cores} core(s) this takes about {span} min"


def _first_build_secs(cores: int, minimal: bool) -> float:
    # More cores than this do not make the build faster.
    return FIRST_BUILD_CPU_SECS[minimal] / min(cores, 6)


def _target_directory() -> Path:
    """The directory of cargo's output."""
    metadata = subprocess.run(
        ["cargo", "metadata", "--format-version", "1", "--no-deps"],
        cwd=CHECKOUT,
        capture_output=True,
        text=True,
        check=False,
        **as_owner_of(CHECKOUT),
    )
    target = re.search(r'"target_directory":"([^"]+)"', metadata.stdout)
    return Path(target[1] if target else CHECKOUT / "target")


def plot_python() -> Path:
    """A Python with the packages of plots/. A checkout installs them first."""
    return Path(sys.executable) if installation.IS_INSTALLED else ensure_venv(PLOT_REQUIREMENTS)


def ensure_venv(requirements: Path, venv: Path = VENV) -> Path:
    """The environment's Python, after installing the requirements if they are missing. A broken environment is made anew."""
    if not _has_requirements(venv, requirements):
        _make_venv(venv)
        _install(requirements, venv)
    return _python(venv)


def _python(venv: Path) -> Path:
    return venv / "bin" / "python"


def _installed_marker(venv: Path, requirements: Path) -> Path:
    return venv / f"installed-{hashlib.sha256(requirements.read_bytes()).hexdigest()[:16]}"


def _venv_problem(venv: Path) -> str:
    """The reason that the environment's Python is not usable, or nothing."""
    return _run_quietly([str(_python(venv)), "-I", "-c", VENV_CHECK])


def _has_requirements(venv: Path, requirements: Path) -> bool:
    return _installed_marker(venv, requirements).exists() and not _venv_problem(venv)


def _make_venv(venv: Path) -> None:
    """Makes an environment with pip. It keeps the packages of a usable one."""
    problem = _venv_problem(venv)
    if problem and venv.is_symlink() and any(venv.glob("*")):
        raise LaunchError(f"{venv} is a link to {venv.resolve()}, whose Python is not usable ({problem}): remove the link")
    if problem and venv.exists():
        note(f"{venv} belongs to a Python that is gone or too old: making it anew")
    # A usable one may lack pip. Its own Python adds that, because another one would leave a mixture of both.
    make = [sys.executable, "-m", "venv", "--clear"] if problem else [str(_python(venv)), "-m", "venv"]
    if failure := _run_quietly([*make, str(venv.resolve())]):
        raise LaunchError(
            f"the virtual environment {venv} could not be made ({failure})\n"
            f"The usual cause is that python3-venv is missing: {install_command('python3-venv')}"
        )


def _install(requirements: Path, venv: Path) -> None:
    python = _python(venv)
    pip = [str(python), "-m", "pip", "--disable-pip-version-check", "--retries", "1"]
    # The tests import few of their packages' modules.
    bytecode = "--compile" if requirements.resolve() == PLOT_REQUIREMENTS else "--no-compile"
    failed = _run_quietly([*pip, "install", bytecode, "--timeout", "10", "-r", str(requirements)])
    if failed:
        names = ", ".join(package_names(requirements.read_text(encoding="utf-8")))
        raise LaunchError(
            f"{names} could not be installed; by hand: {python} -m pip install -r {requirements}\n"
            f"{failed}"
        )
    _installed_marker(venv, requirements).touch()


def package_names(requirements: str) -> list[str]:
    """The packages in a requirements file, without duplicates."""
    lines = (line.partition("#")[0].strip() for line in requirements.splitlines())
    return list(dict.fromkeys(re.split(r"[^\w.-]", line)[0] for line in lines if line))


def _run_quietly(command: list[str]) -> str:
    """Runs a command; returns the last line of its error output, or nothing if it succeeded."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, **as_owner_of(CHECKOUT))
    except OSError as error:
        return str(error)
    if done.returncode == 0:
        return ""
    lines = (done.stderr.strip() or done.stdout.strip()).splitlines()
    return lines[-1] if lines else f"exit code {done.returncode}"


def main(words: list[str]) -> int:
    try:
        check_tools()
        for path in words:
            ensure_venv(Path(path))
    except LaunchError as error:
        print(error, file=sys.stderr)
        return error.exit_code
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
