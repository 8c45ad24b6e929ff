"""Pure: the rates that `knee` measures, and the highest one that keeps the limit.

1. A closed loop gives the scale. It proves no latency, because it sends nothing during a stall.
2. Open loops at fixed shares of its throughput give the curve, up to the first that is missed.
   The curve is extended until it crosses the limit.
3. Bisection narrows the crossing, and the rates on both sides are repeated. A rate is good if most of its runs are.
"""

from __future__ import annotations

from dataclasses import dataclass, field

# These are shares of the closed loop's throughput.
CURVE = (0.1, 0.25, 0.4, 0.55, 0.7, 0.85, 1.0)
LOWEST = 0.002
STEP = 0.03
# A low crossing is narrowed further than STEP, to this share of itself.
OWN_STEP = 0.1
# The factors that extend the curve.
UP, DOWN = 1.5, 0.25
# The share of a rate that must be reached.
REACHED = 0.99
REPETITIONS = 3
# Noise can move the crossing again and again. After so many runs only the best rate is still repeated.
RUNS_MAX = 30


@dataclass(frozen=True)
class Point:
    """A run: the offered rate (0: a closed loop), the throughput, and the percentile."""

    rate: float
    throughput: float
    latency_us: float
    # Whether the store kept up, by the client's own check. None: by REACHED.
    has_kept_up: bool | None = None

    @property
    def is_reached(self) -> bool:
        return self.throughput >= REACHED * self.rate if self.has_kept_up is None else self.has_kept_up


@dataclass
class Search:
    """The measured points, and the rate to measure next."""

    limit_us: float
    points: list[Point] = field(default_factory=list)
    repetitions: int = REPETITIONS
    rate_min: float = 0  # a slower run has too few operations for the percentile

    def is_good(self, point: Point) -> bool:
        return point.rate > 0 and point.is_reached and point.latency_us <= self.limit_us

    def runs_at(self, rate: float) -> list[Point]:
        return [point for point in self.points if point.rate == rate]

    @property
    def curve(self) -> list[Point]:
        """The median run of each offered rate, by rising rate. Of two middle runs it is the worse one."""
        medians = []
        for rate in sorted({point.rate for point in self.points if point.rate}):
            runs = sorted(self.runs_at(rate), key=lambda point: (not self.is_good(point), point.latency_us))
            medians.append(runs[len(runs) // 2])
        return medians

    @property
    def best(self) -> Point | None:
        """The median run of the highest good rate."""
        return next(filter(self.is_good, reversed(self.curve)), None)

    def next_rate(self) -> float | None:
        """None: the search is over."""
        if not self.points:
            return 0.0
        peak = max(self.points[0].throughput, UP * self.rate_min)
        if len(self.points) <= len(CURVE) and all(point.is_reached for point in self.points[1:]):
            share = CURVE[len(self.points) - 1]
            # The first point rises to `rate_min`, and the last one stays.
            rise = max(0, self.rate_min - CURVE[0] * peak) / (1 - CURVE[0])
            return share * peak + (1 - share) * rise
        last = self.points[-1].rate
        if 1 < len(self.runs_at(last)) < self.repetitions:
            return last
        low = self.best.rate if self.best else 0.0
        high = next((point.rate for point in self.curve if point.rate > low), 0.0)
        if len(self.points) >= RUNS_MAX:
            return self._unrepeated(low)
        if not high:
            return UP * low
        if not low and high > max(LOWEST * peak, (1 + OWN_STEP) * self.rate_min):
            return max(DOWN * high, self.rate_min)
        if low and high - low > min(STEP * max(peak, high), OWN_STEP * high):
            return (low + high) / 2
        return self._unrepeated(low) or self._unrepeated(high)

    def _unrepeated(self, rate: float) -> float | None:
        return rate if rate and len(self.runs_at(rate)) < self.repetitions else None
