"""Pure: statistics over the repetitions of a point."""

from __future__ import annotations

import math
from functools import lru_cache
from statistics import mean, median, stdev
from typing import Any

CONFIDENCE = 0.95
# How the intervals were computed, for the readers of a report.
INTERVAL = (
    "Each figure is the median over a point's repetitions; low and high are the 95 % confidence interval of their mean by "
    "Student's t, widened to the median and cut at 0; one repetition has no interval. VALID and QUALIFIED runs count; INVALID "
    "and FAILED ones count in failure_rate only. A percentile is the median of the repetitions' percentiles, each of a whole "
    "run's histogram; percentiles are never averaged."
)


def estimate(values: list[float]) -> dict[str, Any]:
    """The median of values that are not negative, the ends of its interval, and the number of values. A single value has no
    interval.
    """
    middle = median(values)
    low, high = interval(values) if len(values) > 1 else (None, None)
    return {
        "median": middle,
        "low": None if low is None else min(max(low, 0.0), middle),
        "high": None if high is None else max(high, middle),
        "n": len(values),
    }


def interval(values: list[float]) -> tuple[float, float]:
    """Student's t interval of the mean of at least two values."""
    reach = students_t(len(values) - 1) * stdev(values) / math.sqrt(len(values))
    return mean(values) - reach, mean(values) + reach


@lru_cache
def students_t(freedom: int, confidence: float = CONFIDENCE) -> float:
    """The t that this share of Student's distribution lies within, on both sides of 0: by bisection of its angle."""
    low, high = 0.0, math.pi / 2
    while (angle := (low + high) / 2) not in (low, high):
        if _within(angle, freedom) < confidence:
            low = angle
        else:
            high = angle
    return math.sqrt(freedom) * math.tan(angle)


def _within(angle: float, freedom: int) -> float:
    """The share of Student's distribution within t = sqrt(freedom) * tan(angle), on both sides of 0: Abramowitz and Stegun,
    Handbook of Mathematical Functions, 26.7.3 and 26.7.4.
    """
    is_odd = freedom % 2
    term = math.cos(angle) if is_odd else 1.0
    total = 0.0
    for factor in range(2 + is_odd, freedom + 1, 2):
        total += term
        term *= math.cos(angle) ** 2 * (factor - 1) / factor
    total *= math.sin(angle)
    return (angle + total) * 2 / math.pi if is_odd else total
