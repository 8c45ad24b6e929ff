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
NUMBER_WITH_UNIT = re.compile(r"\d(?: (?:%|[kMG]|[mnµ]?s|[KMG]iB|[kMG]B|[MG]bit/s|ops/s|bytes|cores)(?!\w))+")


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
    name: str  # of NAME.pdf, NAME.svg and NAME.png in the page's directory
    title: str
    caption: str
    source: str  # a data: address
    formats: list[str] = field(default_factory=lambda: ["svg", "png"])  # the suffixes of the files that exist


@dataclass(frozen=True)
class Page:
    kind: str  # the subject of the page: `study` or `run`
    title: str
    byline: str
    badges: list[tuple[str, int]]  # verdict, runs
    notices: list[str]  # warnings that are never folded away
    sentences: list[str]  # the result comes first
    reasons: list[tuple[str, str]]  # FAILED or a kind of `caveats`, sentence
    figures: list[Figure]
    images: list[Image]  # the main chart comes first
    tables: list[Table]
    facts: list[tuple[str, str]]
    notes: list[str] = field(default_factory=list)
    command: str = ""  # the command that repeats everything
    workload: str = ""
    folded_images: list[Image] = field(default_factory=list)
    folded_tables: list[Table] = field(default_factory=list)
    caveats: str = ""  # the doubts and the setting, which hold for all charts
    store: str = "batchkv"  # the measured one; empty if there are several

    @property
    def first_fault(self) -> tuple[str, str] | None:
        """The reason that stands above all figures. The others are folded away."""
        return next((reason for reason in self.reasons if reason[0] in ("INVALID", "FAILED")), None)


def number(text: str, sort: float | None, detail: str = "") -> Cell:
    """A cell with a number; unknown numbers are sorted last."""
    return Cell(
        text if sort is not None else "–", sort if sort is not None else "", "number", detail
    )


def verdict(name: str) -> Cell:
    return Cell(name, ("VALID", "QUALIFIED", "INVALID", "FAILED").index(name), "verdict")


def command(text: str) -> Cell:
    return Cell(text, text, "command")


def filled(tables: list[Table]) -> list[Table]:
    """The tables without those that have no rows, and without empty columns."""
    return [dense(table) for table in tables if table.rows]


def dense(table: Table) -> Table:
    """The table without the columns that contain no known value."""
    known = [
        any(row[place].sort != "" for row in table.rows) for place in range(len(table.columns))
    ]
    return with_columns(table, known)


def with_columns(table: Table, kept: list[bool]) -> Table:
    rows = [list(compress(row, kept)) for row in table.rows]
    return replace(table, columns=list(compress(table.columns, kept)), rows=rows)


def image(directory: Path, name: str, title: str, caption: str) -> Image:
    """A figure from the directory, to be embedded in the page: the SVG, or the PNG if there is no SVG."""
    svg = directory / f"{name}.svg"
    if svg.is_file():
        kind, content = "svg+xml", themed(svg.read_text(encoding="utf-8")).encode()
    else:
        kind, content = "png", (directory / f"{name}.png").read_bytes()
    source = f"data:image/{kind};base64,{base64.b64encode(content).decode()}"
    formats = [suffix for suffix in ("pdf", "svg", "png") if (directory / f"{name}.{suffix}").is_file()]
    return Image(name, title, caption.strip(), source, formats)


def _unbroken(text: str) -> str:
    """The text with a no-break space between each number and its unit."""
    return NUMBER_WITH_UNIT.sub(lambda match: match[0].replace(" ", "\N{NO-BREAK SPACE}"), text)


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
    environment.filters["unbroken"] = _unbroken
    environment.filters["code"] = _with_code
    text = environment.get_template("report.html").render(page=page)
    # Ctrl-C must not leave half a page.
    partial = path.with_name(f".{path.name}")
    partial.write_text(text, encoding="utf-8")
    partial.replace(path)
