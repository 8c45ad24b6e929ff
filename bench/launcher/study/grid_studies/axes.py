"""Pure: the flags that a study can vary, and the values along an axis.

    AXIS=ITEM,ITEM,...        an item is a value or a range
    FROM..TO*FACTOR           FROM, FROM x FACTOR, ... up to TO
    FROM..TO+STEP             FROM, FROM + STEP, ... up to TO; +1 may be left out. A range takes the units k, M and G
    AXIS=TEXT;TEXT;...        values that contain commas or dots themselves, taken as they are

A share of reads and updates may be written `mix=95/5,50/50`, and servers and clients `split=1+1,2+6`.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from decimal import Decimal
from itertools import count, islice, product, takewhile

from bench.launcher.common.errors import UsageError
from bench.launcher.study.engine.options import COUNTS

Value = int | float | str
# A value for each axis.
Point = dict[str, Value]
# The values of each axis, in order.
Axes = dict[str, list[Value]]

# The usual axes, each with the flag of run-cluster.sh that passes it on. None, and for any other flag: run-cluster.sh takes it.
AXES = {
    "store": None,
    "servers": None,
    "clients": None,
    "split": None,
    "placement": None,
    "colocate": None,
    "dedup-answers": None,
    "replicas": None,
    "reads": None,
    "ack": None,
    "dead-secs": None,
    "event": None,
    "batch-size": None,
    "tasks": None,
    "window": "--client-args",
    "workload": None,
    "mix": "--client-args",
    "ttl": "--client-args",
    "theta": None,
    "records": None,
    "value-bytes": None,
    "rate": "--client-args",
    "connections": "--client-args",
    "engine": "--server-args",
    "partitions": "--server-args",
    "server-threads": "--server-args",
    # Any flags, in one text for each value.
    "client-args": "--client-args",
    "server-args": "--server-args",
}
# The axes whose flag has another name.
FLAG_NAMES = {"server-threads": "threads", "P": "properties", "p": "property"}
# The axes whose flag has no value: theirs are yes and no.
SWITCHES = ("colocate", "dedup-answers")
# The axes whose values no program checks: a pattern, and its description.
FORMS = {"split": (r"[1-9]\d*\+[1-9]\d*", "servers+clients, like 2+6")} | dict.fromkeys(SWITCHES, ("yes|no", "yes and no"))
# The flags that a study sets itself.
OF_THE_STUDY = ("logs", "bin-dir", "seed")
# A longer list is a typing error.
VALUES_MAX = 100
_NUMBER = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?", re.ASCII)


def parse_value(text: str) -> Value:
    """A value; a whole number is the same value in every spelling."""
    if text.isascii() and text.isdigit():
        return int(text)
    number = float(text) if _NUMBER.fullmatch(text) else math.inf
    return _whole(number) if math.isfinite(number) else text


def _whole(number: float) -> Value:
    return int(number) if number >= 0 and number == math.floor(number) < 2**53 else number


def text_of(value: Value) -> str:
    """A value as the programs read it: numbers have no exponent."""
    return format(Decimal(repr(value)).normalize(), "f") if isinstance(value, float) else str(value)


def parse_axes(texts: Iterable[str]) -> Axes:
    """Parses texts of the form AXIS=VALUES; raises UsageError. Of two texts of the same axis the later one counts."""
    axes: Axes = {}
    for text in texts:
        name, equals, values = text.partition("=")
        if not equals:
            raise UsageError(f"{text!r} is not of the form AXIS=VALUES, like tasks=1,8,128")
        axes[name] = parse_values(name, values)
    return axes


def parse_values(name: str, text: str) -> list[Value]:
    """Parses the values of an axis; raises UsageError."""
    if ";" in text:
        return checked(name, [parse_value(item) for item in text.split(";") if item])
    try:
        return checked(name, [value for item in text.split(",") for value in _item(item.strip())])
    except (ValueError, OverflowError) as error:
        raise UsageError(f"{name}={text}: {error}") from None


def checked(name: str, values: list[Value]) -> list[Value]:
    """The values of an axis without duplicates; raises UsageError."""
    if name in OF_THE_STUDY or not re.fullmatch(r"[A-Za-z][A-Za-z-]*", name):
        raise UsageError(f"{name!r} is no axis; allowed are the flags of a run without their dashes, but not {', '.join(OF_THE_STUDY)}")
    values = list(dict.fromkeys(values))
    if not 1 <= len(values) <= VALUES_MAX:
        raise UsageError(f"{name} has {len(values)} values; allowed are 1 to {VALUES_MAX}")
    for value in values:
        if name in FORMS and not re.fullmatch(FORMS[name][0], str(value), re.ASCII):
            raise UsageError(f"{name} is {text_of(value)!r}; allowed are {FORMS[name][1]}")
    return values


def _item(text: str) -> list[Value]:
    if not text:
        raise ValueError("a value is missing")
    first, dots, rest = text.partition("..")
    if not dots or "../" in text:
        return [parse_value(text)]
    last, sign, step = (rest.partition("*") if "*" in rest else rest.partition("+"))
    begin, end, width = _number(first), _number(last), _number(step) if sign else 1.0
    rises = width > 1 and begin > 0 if sign == "*" else width > 0
    if not rises or end < begin:
        raise ValueError("a range must rise: FROM..TO*FACTOR or FROM..TO+STEP")
    rising = (begin * width**i if sign == "*" else begin + width * i for i in count())
    # Sums of decimal fractions may miss the intended end by a little.
    values = takewhile(lambda value: value <= end * (1 + 1e-9), rising)
    # One value more than is allowed, so that a range that is too long is detected.
    return [_whole(round(value, 9)) for value in islice(values, VALUES_MAX + 1)]


def _number(text: str) -> float:
    written = text.strip()
    unit = written[-1:] if written[-1:] in COUNTS else ""
    digits = written.removesuffix(unit)
    if not _NUMBER.fullmatch(digits):
        raise ValueError(f"{text!r} is no number")
    return float(digits) * COUNTS[unit]


def is_switch(name: str, value: Value) -> bool:
    """Whether the value of an axis turns a flag on or off."""
    return name in SWITCHES or (name not in AXES and value in ("yes", "no"))


def points(axes: Axes) -> list[Point]:
    """Every combination of the axes' values; the last axis changes fastest."""
    return [dict(zip(axes, values)) for values in product(*axes.values())]
