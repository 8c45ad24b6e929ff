"""The parser of the commands that measure in turns: -h fits a screen, and --help is wrapped and has examples."""

from __future__ import annotations

import argparse
import re
import textwrap
from functools import partial
from typing import NoReturn

from bench.launcher.common import installation
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say

COLUMNS = 80
# The words after each command's name.
EXAMPLES = {
    "compare": ("main HEAD --fail-on-regression 3%", "'--engine partitioned' '--engine dashmap'", "main HEAD --interleaved"),
    "stores": ("", "batchkv redis -- --secs 5"),
    "knee": ("--p99 5ms", "--p99 20ms -- --replicas 3 --arrivals poisson", "--p99 5ms -- --target redis://127.0.0.1:6379"),
    "replication-cost": ("",),
    "idle": ("",),
}


class TurnsParser(argparse.ArgumentParser):
    def __init__(self, name: str, text: str) -> None:
        """The first paragraph of `text` is the summary."""
        program = f"{installation.STUDY} {name}"
        super().__init__(
            prog=program,
            description=_wrapped(text),
            epilog="\n".join(["Examples:", *(f"  {program} {words}".rstrip() for words in EXAMPLES[name])]),
            formatter_class=partial(argparse.RawDescriptionHelpFormatter, width=COLUMNS),
            add_help=False,
        )
        group = self.add_argument_group("help")
        group.add_argument("-h", action=_ShortHelp, nargs=0, help="a summary")
        group.add_argument("--help", action="help", help="this text")

    def error(self, message: str) -> NoReturn:
        super().error(hidden(message))


class _ShortHelp(argparse.Action):
    def __call__(
        self, parser: argparse.ArgumentParser, namespace: argparse.Namespace, values: object, option_string: str | None = None
    ) -> None:
        summary = (parser.description or "").partition("\n\n")[0]
        say(f"usage: {parser.prog} [arguments]\n\n{summary}\n--help explains all arguments.\n\n{parser.epilog}")
        parser.exit()


def _wrapped(text: str) -> str:
    """Wraps paragraphs anew. An indented line is a row of two columns, and continues below the second one."""
    lines = []
    for line in re.sub(r"(?<=\S)\n(?=\S)", " ", text).splitlines():
        first_column = re.match(r" +\S.*?  +", line)
        indent = " " * first_column.end() if first_column else ""
        lines.append(textwrap.fill(line, COLUMNS, subsequent_indent=indent, break_on_hyphens=False))
    return "\n".join(lines)
