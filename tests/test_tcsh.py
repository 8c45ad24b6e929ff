"""The documented commands mean the same in bash and in tcsh, a common login shell on CloudLab."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from documents import DOCUMENTS, STARTS, commands
from support import CHECKOUT

SCRIPTS = ("./run-cluster.sh", "./run-study.sh")


def output(*words: str) -> str:
    return subprocess.run(words, capture_output=True, text=True, check=True, cwd=CHECKOUT).stdout


def words_in(shell: str, command: str, directory: Path) -> str:
    """The words that a shell makes of a command, and its complaints. It executes no part of the command."""
    # A pipe or a redirection would take effect. Those of stderr stay, because tcsh lacks them.
    first = re.split(r" (?:>|>>|<|\||&&|&)(?: |$)", command)[0]
    start = [shutil.which(shell), "-f" if shell == "tcsh" else "--norc"]
    line = f"/usr/bin/printf '[%s]' {first}\n"
    variables = {"PATH": str(directory), "HOME": str(directory)}
    done = subprocess.run(start, input=line, capture_output=True, text=True, check=False, cwd=directory, env=variables)
    return done.stdout + done.stderr


@pytest.mark.full
@pytest.mark.skipif(not shutil.which("tcsh"), reason="tcsh is missing: apt-get install tcsh")
@pytest.mark.parametrize("source", [*DOCUMENTS, *SCRIPTS])
def test_tcsh_reads_each_command_as_bash_does(source: str, tmp_path: Path) -> None:
    if source in SCRIPTS:
        lines = map(str.strip, (output(source, "-h") + output(source, "--help")).splitlines())
        found = [line.split("  ")[0] for line in lines if line.startswith(STARTS) and "[" not in line]
    else:
        found = commands([source])
    assert [each for each in found if words_in("tcsh", each, tmp_path) != words_in("bash", each, tmp_path)] == []


@pytest.mark.parametrize("words", [("./run-cluster.sh", "--local", "--list-nodes"), ("./run-study.sh", "load", "--dry-run")])
def test_a_pasted_comment_is_ignored(words: tuple[str, ...]) -> None:
    assert output(*words, "#", "interactive", "tcsh", "has", "no", "comments") == output(*words)


@pytest.mark.parametrize("document", DOCUMENTS)
def test_the_comment_of_a_run_has_no_character_that_stops_tcsh(document: str) -> None:
    text = (CHECKOUT / document).read_text(encoding="utf-8")
    assert re.findall(r"""^ {4,}(?:sudo )?(?:\./run-|\./test|batchkv ).* (# .*[;'"`()<>|&*?!$\[].*)""", text, re.MULTILINE) == []
