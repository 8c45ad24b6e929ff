"""Finds the commands in the documents."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

from support import CHECKOUT

PAGES = sorted(f"docs/{page.name}" for page in (CHECKOUT / "docs").glob("*.md"))
DOCUMENTS = ("README.md", "ARCHITECTURE.md", "DECISIONS.md", "EXTENDING.md", "CHANGELOG.md", "CONTRIBUTING.md", "bench/RESULTS.md", *PAGES)
STARTS = ("./run-cluster.sh", "sudo ./run-", "./run-study.sh", "./test.sh", "cargo ", "target/release/", "bench/")
STARTS += (".venv/bin/python ", "batchkv-client ", "batchkv-server ", "batchkv-admin ", "batchkv-bench ", "batchkv ", "pip install git+")
# Lines that start servers and use them, as a user types them; the lines of a page are executed together.
BY_HAND = tuple(f"target/release/batchkv-{name}" for name in ("server", "client", "admin"))
FENCED = re.compile(r"^```(\w*)\n(.*?)^```", re.DOTALL | re.MULTILINE)
# The languages of fenced blocks that a user types into a shell.
SHELLS = ("", "sh", "bash", "shell", "console")


def commands(names: Iterable[str | Path] = DOCUMENTS) -> list[str]:
    """The commands of this project in the documents' code lines and code spans, each once."""
    found: list[str] = []
    for name in names:
        text = (CHECKOUT / name).read_text(encoding="utf-8")
        spans = [_bare(" ".join(span.split())) for span in re.findall(r"`([^`]+)`", FENCED.sub("", text))]
        for command in code_lines(text) + spans:
            # A single word names a file, unless a user types it to start a program.
            if command.startswith(STARTS) and (" " in command or command.startswith(("./", *BY_HAND))):
                found.append(command)
    return list(dict.fromkeys(found))


def code_lines(text: str) -> list[str]:
    """The indented lines of a text, whatever program they start. A backslash continues a line."""
    joined = re.sub(r"\\\n +", "", FENCED.sub("", text))
    lines = [_bare(line) for line in joined.splitlines() if line.startswith("    ")]
    return [line for line in lines if line]


def fenced_block(name: str | Path, language: str, containing: str = "") -> str:
    """The only such block of a document."""
    blocks = FENCED.findall((CHECKOUT / name).read_text(encoding="utf-8"))
    (found,) = (block for kind, block in blocks if kind == language and containing in block)
    return found


def readme_commands() -> list[str]:
    """Everything that README tells a user to type, with the commands of other programs."""
    text = (CHECKOUT / "README.md").read_text(encoding="utf-8")
    fenced = [_bare(line) for language, block in FENCED.findall(text) if language in SHELLS for line in block.splitlines()]
    return [command for command in dict.fromkeys([*code_lines(text), *fenced, *commands(["README.md"])]) if command]


def readme_runs() -> list[str]:
    """README's commands that measure: runs and studies."""
    scripts = ("./run-cluster.sh", "./run-study.sh")
    return [command for command in readme_commands() if command.removeprefix("sudo ").startswith(scripts) and "--help" not in command]


def _bare(line: str) -> str:
    """A command without its comment, and without the words that put it into the background."""
    command = re.sub(r"\s{2,}#.*|(^| +)# .*", "", line).strip()
    in_background = re.fullmatch(r"nohup (.*?)( +>.*)? +&", command)
    return in_background[1] if in_background else command
