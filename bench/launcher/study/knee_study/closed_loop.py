"""Turns the flags of an open loop into those of a closed one, which refuses some of them."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

from bench.launcher.command_line.arguments import beside, located
from bench.launcher.common import config_file, text_file
from bench.launcher.common.flag_words import split

OPEN_LOOP_FLAGS = ("linger", "arrivals")
# In a TOML file: a key, or a flag in a string.
OPEN_LOOP_KEY = re.compile(r"""^\s*["']?(linger|arrivals)["']?\s*=.*|(?<=["' ])--?(linger|arrivals)[ =]+[\w.]+""", re.MULTILINE)


def flags_of(flags: list[str], directory: Path | None) -> list[str]:
    """Also cleans quoted strings of flags. With a `directory`, a copy there replaces a --config with such keys."""

    def of_text(text: str) -> str:
        return shlex.join(flags_of(split(text), directory))

    kept = []
    words = iter(flags)
    for word in words:
        flag, equals, value = word.partition("=")
        name = flag.lstrip("-") if flag.startswith("-") else ""
        if name in ("client-args", "server-args", "config", *OPEN_LOOP_FLAGS) and not equals:
            value = next(words, "")
        if name == "client-args":
            kept += [flag, of_text(value)]
        elif name == "server-args":
            kept += [flag, value]
        elif name == "config":
            kept += [flag, _config(value, directory) if directory else value]
        elif name and " " in word and any(f"-{each}" in word for each in OPEN_LOOP_FLAGS):
            kept.append(of_text(word))
        elif name not in OPEN_LOOP_FLAGS:
            kept.append(word)
    return kept


def _config(given: str, directory: Path) -> str:
    path = located(Path(given).expanduser())
    if not path.is_file():  # a client's own file may be on its node
        return given
    text, removed = OPEN_LOOP_KEY.subn("", text_file.read(path))
    if not removed:
        return given
    for key, value in config_file.load("--config", path).items():  # the copy is not beside the files that it names
        if isinstance(value, str) and (found := beside(path, f"--{key}", value)) != value:
            text = re.sub(rf"^{key}\s*=.*", "", text, flags=re.MULTILINE) + f"\n{key} = {json.dumps(found)}\n"
    copy = directory / f"closed-loop-{path.name}"
    copy.write_text(text, encoding="utf-8")
    return str(copy)
