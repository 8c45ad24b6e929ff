"""Pure: the blocks of bench/RESULTS.md. A block lies between `<!-- NAME -->` and `<!-- end -->`; people write all other lines."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Callable, Iterable, Mapping, Sequence
from statistics import median

from bench.launcher.common.errors import LaunchError

BLOCK = re.compile(r"^<!-- (?!end )([a-z0-9-]+) -->\n(.*?)^<!-- end -->$", re.DOTALL | re.MULTILINE)
# With its backslash, a line of a command has at most 140 characters.
COMMAND_COLUMNS_MAX = 138
# The texts of a table's row, by column.
Row = dict[str, str]


def blocks(page: str) -> dict[str, str]:
    """The text of each block, by its name."""
    return dict(BLOCK.findall(page))


def check_blocks(page: str, names: Iterable[str]) -> None:
    """Raises a LaunchError unless the page has exactly these blocks, so that none stays stale."""
    if unmatched := sorted(blocks(page).keys() ^ set(names)):
        raise LaunchError(f"the blocks of the page differ from the sections of bench/results/sections.py: {', '.join(unmatched)}")


def filled(page: str, contents: Mapping[str, Sequence[str]]) -> str:
    """The page with these lines in its blocks. Raises as `check_blocks` does."""
    check_blocks(page, contents)
    return BLOCK.sub(lambda block: "\n".join([f"<!-- {block[1]} -->", *contents[block[1]], "<!-- end -->"]), page)


def block(commands: Sequence[str], rows: Sequence[Row]) -> list[str]:
    """The lines of some commands, and of the table with their figures."""
    columns = list(rows[0])
    cells = [columns, ["---"] * len(columns), *([row[column] for column in columns] for row in rows)]
    code = [_continued(command) for command in commands]
    return ["", *code, *([""] if code else []), *(f"| {' | '.join(line)} |" for line in cells), ""]


def _continued(command: str) -> str:
    lines = textwrap.wrap(command, COMMAND_COLUMNS_MAX, initial_indent=" " * 4, subsequent_indent=" " * 8, break_on_hyphens=False)
    return " \\\n".join(lines)


def spread(values: Sequence[float], write: Callable[[float], str]) -> str:
    """The median, followed by the lowest and the highest of several values."""
    middle = write(median(values))
    if len(values) == 1:
        return middle
    return f"{middle} ({write(min(values))} to {write(max(values))})"
