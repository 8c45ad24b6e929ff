"""The parts of a page, and the template that combines them into a single file.

A page loads nothing: it contains its style, script and figures.
"""

from __future__ import annotations

import base64
import re
from dataclasses import dataclass, field, replace
from itertools import compress
from pathlib import Path

import jinja2
from markupsafe import Markup, escape

from plots.style import themed

TEMPLATES = Path(__file__).resolve().parent / "templates"


@dataclass(frozen=True)
class Cell:
    """One cell of a table. `kind`: number, text, word, verdict, command or link (to `sort`)."""

    text: str
    sort: float | str
    kind: str = "text"
    detail: str = ""  # small text next to the main one


@dataclass(frozen=True)
class Column:
    name: str
    unit: str = ""
    kind: str = "text"


@dataclass(frozen=True)
class Table:
    key: str  # its anchor in the page: letters and dashes
    title: str
    note: str
    columns: list[Column]
    rows: list[list[Cell]]


@dataclass(frozen=True)
class Figure:
    """A headline figure of the page."""

    name: str
    value: str
    detail: str = ""


@dataclass(frozen=True)
class Image:
    name: str  # of NAME.svg and NAME.png in the page's directory
    title: str
    caption: str
    source: str  # a data: address


@dataclass(frozen=True)
class Page:
    kind: str  # the subject of the page: `study` or `run`
    title: str
    byline: str
    badges: list[tuple[str, int]]  # verdict, runs
    notices: list[str]  # warnings that a reader needs before the figures
    sentences: list[str]
    reasons: list[tuple[str, str]]  # verdict, sentence
    figures: list[Figure]
    images: list[Image]
    tables: list[Table]
    facts: list[tuple[str, str]]
    notes: list[str] = field(default_factory=list)
    command: str = ""  # the command that repeats everything


def number(text: str, sort: float | None, detail: str = "") -> Cell:
    """A cell with a number; unknown numbers are sorted last."""
    return Cell(
        text if sort is not None else "–", sort if sort is not None else "", "number", detail
    )


def verdict(name: str) -> Cell:
    return Cell(name, ("VALID", "QUALIFIED", "INVALID", "FAILED").index(name), "verdict")


def command(text: str) -> Cell:
    return Cell(text, text, "command")


def dense(table: Table) -> Table:
    """The table without the columns that contain no known value."""
    known = [
        any(row[place].sort != "" for row in table.rows) for place in range(len(table.columns))
    ]
    rows = [list(compress(row, known)) for row in table.rows]
    return replace(table, columns=list(compress(table.columns, known)), rows=rows)


def image(directory: Path, name: str, title: str, caption: str) -> Image:
    """A figure from the directory, to be embedded in the page: the SVG, or the PNG if there is no SVG."""
    svg = directory / f"{name}.svg"
    if svg.is_file():
        kind, content = "svg+xml", themed(svg.read_text(encoding="utf-8")).encode()
    else:
        kind, content = "png", (directory / f"{name}.png").read_bytes()
    source = f"data:image/{kind};base64,{base64.b64encode(content).decode()}"
    return Image(name, title, caption, source)


def _with_code(text: str) -> Markup:
    """The escaped text, with the words between backticks as code."""
    return Markup(re.sub(r"`([^`]+)`", r"<code>\1</code>", str(escape(text))))


def write(page: Page, path: Path) -> None:
    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(TEMPLATES),
        autoescape=jinja2.select_autoescape(["html"]),
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters["code"] = _with_code
    text = environment.get_template("report.html").render(page=page)
    path.write_text(text, encoding="utf-8")
