"""--config FILE: flags from a TOML file, whose keys are their names.

    servers = 3
    replicas = 3
    secs = 60                                              # the clients' flags and the servers', as they are typed
    reads = "lease"
    verify = false                                         # the same as no-verify = true
    events = ["10s kill leader and 15s restart", "30s pause follower 2s"]
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

from bench.launcher.common import installation, text_file
from bench.launcher.common.errors import UsageError
from bench.launcher.common.system_packages import install_command

# Keys whose flags have another name.
TYPED = {"events": "event"}


def read(path: Path, value_flags: tuple[str, ...], repeatable: tuple[str, ...]) -> list[str]:
    """The file's flags as words of a command line; lists are joined by commas, except for `repeatable` flags."""
    table = load("--config", path)
    flags = ((f"--{TYPED.get(key, key)}", value) for key, value in table.items())
    try:
        words = [word for flag, value in flags for word in _words(flag, value, flag in value_flags, flag in repeatable)]
    except UsageError as error:
        raise UsageError(f"--config {path}: {error}") from None
    # Switches come last: no list contains the flags that take a value, so a word after a switch could pass for its
    # value.
    return sorted(words, key=lambda word: "=" not in word)


def load(flag: str, path: Path) -> dict[str, Any]:
    """The content of the TOML file that a flag names; raises UsageError."""
    try:
        import tomllib
    except ImportError:  # Python 3.10
        # The first report or test of a checkout installs it there.
        sys.path.append(str(installation.SOURCES / ".venv/lib/python3.10/site-packages"))
        try:
            import tomli as tomllib
        except ImportError:
            raise UsageError(f"{flag} {path} needs Python 3.11, or: {install_command('python3-tomli')}") from None
    try:
        return tomllib.loads(text_file.read(path))
    except (OSError, ValueError) as error:
        raise UsageError(f"{flag} {path} cannot be read: {error}") from None


def _words(flag: str, value: object, takes_value: bool, is_repeatable: bool) -> list[str]:
    if isinstance(value, bool) and not takes_value:
        # The programs know their switches, and refuse the opposite of any other flag.
        return [flag if value else opposite(flag)]
    items = value if isinstance(value, list) else [value]
    scalars = all(isinstance(item, (str, int, float)) and not isinstance(item, bool) for item in items)
    if not items or not scalars:
        allowed = "a number, a text and a list of these" + ("" if takes_value else ", or true and false for a switch")
        raise UsageError(f"{flag.removeprefix('--')} is {value!r}; allowed are {allowed}")
    if is_repeatable:
        return [f"{flag}={item}" for item in items]
    return [f"{flag}={','.join(map(str, items))}"]


def opposite(flag: str) -> str:
    """`--no-load` for `--load`, and `--load` for `--no-load`."""
    return f"--{flag[5:]}" if flag.startswith("--no-") else f"--no-{flag[2:]}"
