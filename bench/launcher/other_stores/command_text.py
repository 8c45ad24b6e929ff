"""The command of a description, which no shell reads: its words, and the files that they name."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.launcher.common.errors import UsageError

_SHELL_OPERATOR = re.compile(r"&&?|\|\|?|;|[\d&]?>.*|<")
_CONTINUED_LINE = re.compile(r"\\[ \t]*\r?\n")
_HOME = re.compile(r"^([\w.-]+=)?~(?=/)|\$HOME(?=/)|\$\{HOME\}(?=/)")
# The flag of a shell before its script, like -c or -ec.
_SCRIPT_FLAG = re.compile(r"-[a-z]*c")
_SHELLS = ("sh", "bash", "dash", "zsh")
# The characters that separate file names inside one word, as in `VAR=./a.so:./b.so`, or in a script.
_SEPARATORS = re.compile(r"""[\s=:,;&|<>()'"`@]+""")
_WORKING_DIRECTORY = re.compile(r"\$PWD/|\$\{PWD\}/|\$\(pwd\)/")
# The directories in which a program looks for its code. It may take an installed version if one is missing.
_SEARCH_VARIABLE = r"\b(?:|LD_LIBRARY_|PYTHON|CLASS|NODE_|GEM_|LUA_C?)PATH="
_SEARCH_PATH = re.compile(rf"""({_SEARCH_VARIABLE}|(?<!\S)(?:-cp|-classpath) )['"]?([^\s'";]+)""")
# A script writes the file of such a redirection, so an old copy of it is not wanted.
_OUTPUT = re.compile(r">>?\s*[^\s;&|]+")


def split(command: str) -> list[str]:
    """The words of a command in one text. Raises a UsageError."""
    try:
        words = shlex.split(_CONTINUED_LINE.sub("", command))
    except ValueError as error:
        raise UsageError(f"the command is not well quoted: {error}") from None
    if operators := [word for word in words if _SHELL_OPERATOR.fullmatch(word)]:
        raise UsageError(f"the command has {operators[0]}, but no shell reads it: write sh -c '...', or use a script")
    return words


def executable(words: Sequence[str]) -> list[str]:
    """The words with a shell's meaning of `VAR=value`, `~/`, `$HOME/` and `$PWD/`.

    Raises a UsageError for another variable in the program.
    """
    own = _words_before_script(words)
    expanded = [*map(_expanded, words[:own]), *words[own:]]
    if (name := program(expanded)).startswith("$"):
        raise UsageError(f"the program is {name}, but no shell replaces the variable: write its path, or sh -c '...'")
    return ["env", *expanded] if re.match(r"\w+=", words[0]) else expanded


def _expanded(word: str) -> str:
    relative = _WORKING_DIRECTORY.sub("./", word)
    return _HOME.sub(lambda found: (found[1] or "") + os.path.expanduser("~"), relative)


def _words_before_script(words: Sequence[str]) -> int:
    """A shell on the node reads the script, and the words after it."""
    is_after_shell = False
    for place, word in enumerate(words):
        if is_after_shell and _SCRIPT_FLAG.fullmatch(word):
            return place + 1
        is_option = word.startswith("-") or words[place - 1].endswith("o")  # as in `-euo pipefail`
        is_after_shell = os.path.basename(word) in _SHELLS or (is_after_shell and is_option)
    return len(words)


def program(words: Sequence[str]) -> str:
    return next((word for word in words if word != "env" and "=" not in word), "")


def named_files(words: Sequence[str], directory: Path, listed: Sequence[str]) -> list[str]:
    """The files in `directory` that the command names, and the directories of its search paths.

    The user's `listed` files decide about a directory that they are in. Raises a UsageError for a file outside.
    """
    own = _words_before_script(words)
    script = [_OUTPUT.sub("", word) for word in words[own:]]
    words = [_WORKING_DIRECTORY.sub("./", word) for word in (*words[:own], *script)]
    names = [name for word in words for name in _possible_names(word) if os.path.isfile(directory / name)]
    for name in _searched(" ".join(words), directory):
        if not any(Path(each).is_relative_to(name) for each in listed):
            names.append(name)
    relative = [os.path.normpath(name) for name in names if not os.path.isabs(name)]
    if any(re.search(r"\bcd\s", word) for word in script):  # its paths then begin in another directory
        relative = [name for name in relative if ".." not in Path(name).parts]
    for name in relative:
        check_inside(name)
    return list(dict.fromkeys(relative))


def _possible_names(word: str) -> Iterator[str]:
    quoted = re.findall(r"""(['"])(.*?)\1""", word)
    for piece in (word, *(text for _, text in quoted)):
        yield from (piece, piece.partition("=")[2], *_SEPARATORS.split(piece))
        if re.match(r"-\w\.\.?/", piece):
            yield piece[2:]


def _searched(command: str, directory: Path) -> Iterator[str]:
    """The description's own directory may be large, so it counts only for the libraries in it."""
    for variable, value in _SEARCH_PATH.findall(command):
        for entry in filter(None, value.split(":")):
            name = os.path.normpath(entry.removesuffix("/*"))
            if name != "." and os.path.isdir(directory / name):
                yield name
            elif name == "." and variable == "LD_LIBRARY_PATH=":
                yield from sorted(path.name for path in directory.glob("*.so*") if path.is_file())


def check_inside(name: str) -> None:
    """Raises a UsageError unless this path leads into the description's directory."""
    if name.startswith(("/", "~/")) or ".." in Path(name).parts:
        raise UsageError(
            f"{name} is outside the description's directory: move the description, or name a symbolic link to the file"
        )
