"""The command line of `batchkv`: hands its words to the code of run-cluster.sh, run-study.sh or plots/."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

from bench.launcher.__main__ import main as run
from bench.launcher.common import installation
from bench.launcher.common.errors import INTERRUPTED, LaunchError, UsageError, reason
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import note, say, warn
from bench.launcher.programs import queries, tools
from bench.launcher.programs.names import CLIENT_BINARY
from bench.launcher.result_files import results
from bench.launcher.study.main import main as study

USAGE = """\
Usage: batchkv COMMAND [arguments]

Runs batchkv's benchmark, and writes its results below the current directory.

Commands, each with its own --help:
  run      one run on this machine, on CloudLab or over ssh, with a report
  study    many runs over a grid of settings, with a report
  check    looks for bugs in your own store
  report   draws the report of a run or of a study again
  example  writes a small store in Go, or one with a bridge, as a start for your own

Flags:
  -h, --help     this text
  -V, --version  the version and the commit

Examples:
  batchkv run
  batchkv run 4 4 --hosts-file nodes
  batchkv study course
  batchkv check mine.toml
  batchkv report logs/latest

The store's own programs are batchkv-server, batchkv-client and batchkv-admin."""
REPORT_USAGE = """\
Usage: batchkv report [DIRECTORY]

Writes report.html and its figures into the directory of a run or of a study.
The default is logs/latest.

Examples:
  batchkv report logs/latest
  batchkv report studies/course"""
EXAMPLE = Path("examples/go-store")  # the default
EXAMPLES = (EXAMPLE.name, "go-bridge")
EXAMPLE_USAGE = """\
Usage: batchkv example [NAME]

Writes a small store in Go and its description into examples/NAME.

Names:
  go-store   a server that answers Redis' GET and SET; the default
  go-bridge  a server with a protocol of its own, and a bridge to it

Examples:
  batchkv example
  go build -o examples/go-store/server examples/go-store/main.go
  batchkv run --store examples/go-store/store.toml
  batchkv example go-bridge
  env -C examples/go-bridge CGO_ENABLED=0 go build -o bin/ ./...
  batchkv run --store examples/go-bridge/store.toml"""
# Only after these flags can # be a value; the two scripts have the same list.
TAKES_ANY_TEXT = re.compile(r"-(key-prefix|name|logs|studies|data-dir)$")


def main(argv: list[str]) -> int:
    os.environ["BATCHKV_CALLED_FROM"] = os.getcwd()
    try:
        return execute(without_comment(argv))
    except LaunchError as error:
        warn(hidden(str(error)), "batchkv")
        return error.exit_code
    except OSError as error:
        warn(reason(error), "batchkv")
        return 1
    except KeyboardInterrupt:
        warn("interrupted", "batchkv")
        return INTERRUPTED


def without_comment(argv: list[str]) -> list[str]:
    """An interactive tcsh passes the comment of a pasted line on as arguments."""
    for at, (before, word) in enumerate(zip(["", *argv], argv)):
        if word == "#" and not TAKES_ANY_TEXT.search(before):
            return argv[:at]
    return argv


def execute(argv: list[str]) -> int:
    if not argv:
        note(USAGE)
        return UsageError.exit_code
    name, *words = argv
    if name in ("-h", "--help", "help"):
        say(USAGE)
        return 0
    if name in ("-V", "--version"):
        say(f"batchkv {version()}")
        return 0
    commands = {"run": run, "study": study, "check": check, "report": report, "example": example}
    if name not in commands:
        raise UsageError(f"{name!r} is no command: use {', '.join(commands)}; batchkv-client puts and gets records")
    return commands[name](words)


def check(argv: list[str]) -> int:
    return study(["check", *argv])


def version() -> str:
    """The version and the commit, which the package shares with its programs."""
    client = tools.own_programs([CLIENT_BINARY]) / CLIENT_BINARY
    return queries.version_line(client).removeprefix(CLIENT_BINARY).strip()


def example(argv: list[str]) -> int:
    if "-h" in argv or "--help" in argv:
        say(EXAMPLE_USAGE)
        return 0
    name = " ".join(argv) or EXAMPLE.name
    if name not in EXAMPLES:
        raise UsageError(f"unknown example {name!r}; choose one of {', '.join(EXAMPLES)}")
    copy = EXAMPLE.with_name(name)
    if copy.exists():
        raise UsageError(f"{copy} exists already: move it away, or use another directory")
    shutil.copytree(installation.SOURCES / name.replace("-", "_"), copy, copy_function=shutil.copyfile)
    say(f"wrote {copy}; `batchkv example --help` shows how to build and measure it")
    return 0


def report(argv: list[str]) -> int:
    if "-h" in argv or "--help" in argv:
        say(REPORT_USAGE)
        return 0
    if len(argv) > 1 or any(word.startswith("-") for word in argv):
        raise UsageError(f"report takes one directory and no flags, but got {' '.join(argv)!r}")
    directory = Path(argv[0] if argv else "logs/latest").absolute()
    if not directory.is_dir():
        raise UsageError(f"{directory} is no directory: give the directory of a run, like logs/latest, or of a study, like studies/course")
    if not results.draw(tools.plot_python(), installation.SOURCES, directory):
        return 1
    say(f"report: {directory / 'report.html'}")
    return 0
