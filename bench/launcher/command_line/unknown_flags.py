"""Explains a flag that a program does not know. The program itself can suggest only its own flags, but a run has three sets."""

from __future__ import annotations

import difflib
import re
import subprocess
from pathlib import Path

from bench.launcher.command_line.arguments import RESERVED_CLIENT_FLAGS, RESERVED_SERVER_FLAGS, SWITCHES, VALUE_FLAGS
from bench.launcher.common.errors import UsageError
from bench.launcher.common.installation import RUN_NAME
from bench.launcher.programs import queries
from bench.launcher.programs.names import CLIENT_BINARY, SERVER_BINARY

PLACES = {
    RUN_NAME: "outside --server-args and --client-args",
    CLIENT_BINARY: "in --client-args, the fourth argument",
    SERVER_BINARY: "in --server-args, the third argument",
}


def check(program: Path, flags: tuple[str, ...]) -> None:
    """As `queries.check_flags`. The error for an unknown flag names the nearest one of the whole run."""
    try:
        queries.check_flags(program, flags)
    except queries.UnknownFlag as error:
        if not re.fullmatch(r"--?[A-Za-z][\w-]+", error.flag):
            raise
        known = {name: _flags_of(program.with_name(name)) for name in (CLIENT_BINARY, SERVER_BINARY) if program.with_name(name).is_file()}
        raise UsageError(explain(error.flag, program.name, {RUN_NAME: [*VALUE_FLAGS, *SWITCHES]} | known)) from None


def explain(flag: str, refuser: str, known: dict[str, list[str]]) -> str:
    """`known` has the flags of each program. The first program that has a flag counts as its owner."""
    owners = {each.lstrip("-"): owner for owner, flags in reversed(known.items()) for each in flags}
    name = flag.lstrip("-")
    start = f"unexpected argument '{flag}'"
    if name in owners:
        return f"{start} for {refuser}: it is a flag of {owners[name]}, so give it {PLACES[owners[name]]}"
    for nearest in difflib.get_close_matches(name, owners, n=1):
        return f"{start}: the nearest flag is --{nearest}, of {owners[nearest]}"
    return f"{start}: no flag has a similar name. See --help of {', '.join(known)}"


def _flags_of(program: Path) -> list[str]:
    """The flags in a program's help, except those that the launcher sets."""
    text = subprocess.run([program, "--help"], capture_output=True, text=True, check=False).stdout
    listed = re.findall(r"^(?:  -\w,| {5}) (--[\w-]+)", text, re.MULTILINE)
    return [flag for flag in listed if flag not in (*RESERVED_SERVER_FLAGS, *RESERVED_CLIENT_FLAGS)]
