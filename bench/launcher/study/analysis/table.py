"""Pure: a table of texts, for the terminal and for a report."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

UNKNOWN = "–"


@dataclass(frozen=True)
class Table:
    """Rows of texts by column. An empty text is unknown, and a column without a known text is left out."""

    title: str
    note: str
    rows: list[dict[str, str]]  # scripts read these from study.json, so their columns and formats are fixed
    shown_rows: list[dict[str, str]] | None = None  # replace `rows` in the terminal and the report

    @property
    def cells(self) -> list[list[str]]:
        return _cells(self.rows)

    def lines(self) -> Iterator[str]:
        cells = _cells(self.shown_rows or self.rows)
        widths = [max(map(len, column)) for column in zip(*cells)]
        yield from ("", self.title)
        for first, *rest in cells:
            yield "  ".join((first.ljust(widths[0]), *(text.rjust(width) for text, width in zip(rest, widths[1:]))))
        yield self.note

    def to_json(self) -> dict[str, object]:
        columns, *rows = self.cells
        content: dict[str, object] = {"title": self.title, "note": self.note, "columns": columns, "rows": rows}
        if self.shown_rows:
            columns, *rows = _cells(self.shown_rows)
            content["shown"] = {"columns": columns, "rows": rows}
        return content


def _cells(rows: list[dict[str, str]]) -> list[list[str]]:
    """The columns' names, then the rows."""
    names = dict.fromkeys(name for row in rows for name in row)
    columns = [name for name in names if any(row.get(name) for row in rows)]
    return [columns, *([row.get(name) or UNKNOWN for name in columns] for row in rows)]
