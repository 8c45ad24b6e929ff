"""Pure: whether one of two programs is faster, from runs in turns.

A round is four runs, A B B A. The machine's speed changes slowly, so neighbouring runs resemble each other. Within a round such
changes cancel out, and the differences of several rounds are nearly independent: so Student's t holds for them.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from statistics import mean, stdev

from bench.launcher.study.analysis.intervals import students_t

ORDER = "ABBA"
# Higher than elsewhere: of 20 comparisons of equal programs at least 19 must show no difference.
CONFIDENCE = 0.98
ROUNDS_MIN = 2
NOT_SIGNIFICANT = "the difference is not significant"
# Beyond this share the smallest detectable difference says only that there were too few rounds.
DETECTABLE_MAX = 1.0
# The exit codes of a gate. 2 is wrong usage.
PASSED, REGRESSED, UNDECIDED = 0, 1, 3
# Sums over the logarithms of a round's runs. The first is B's gain. The second varies as much by chance, but neither a gain
# nor a steady change of the machine's speed moves it.
GAIN_WEIGHTS = (-0.5, 0.5, 0.5, -0.5)
NOISE_WEIGHTS = tuple(weight / math.sqrt(20) for weight in (1, -3, 3, -1))


@dataclass(frozen=True)
class Comparison:
    """The throughput of B, as a multiple of that of A, and the ends of its interval."""

    ratio: float
    low: float
    high: float

    @property
    def verdict(self) -> str:
        if self.low > 1:
            return "faster"
        return "slower" if self.high < 1 else NOT_SIGNIFICANT

    @property
    def smallest(self) -> float:
        """The smallest detectable difference, as a share."""
        return self.high / self.ratio - 1

    def is_regression(self, allowed: float) -> bool:
        """Whether B is certainly slower, and by more than this share."""
        return self.verdict == "slower" and self.ratio < 1 - allowed

    def excludes_regression(self, allowed: float) -> bool:
        """Whether B is certainly not slower by more than this share."""
        return self.low >= 1 - allowed

    @property
    def inverse(self) -> Comparison:
        return Comparison(1 / self.ratio, 1 / self.high, 1 / self.low)

    @property
    def interval_text(self) -> str:
        if self.smallest > DETECTABLE_MAX and self.verdict == NOT_SIGNIFICANT:
            return "too few rounds for a useful interval"
        return f"{CONFIDENCE:.0%} interval {self.low:.3f} to {self.high:.3f}"

    def __str__(self) -> str:
        smallest = (
            f"over {DETECTABLE_MAX:.0%}, so use more --repetitions"
            if self.smallest > DETECTABLE_MAX
            else f"{self.smallest:.1%}"
        )
        return (
            f"B is {self.ratio:.3f} times as fast as A ({self.interval_text}): "
            f"{self.verdict}; the smallest detectable difference is {smallest}"
        )


def compared(rounds: list[list[float]]) -> Comparison:
    """Compares the figures of at least ROUNDS_MIN rounds, each in ORDER."""
    gains = [_weighted(GAIN_WEIGHTS, figures) for figures in rounds]
    noise = math.sqrt(mean(_weighted(NOISE_WEIGHTS, figures) ** 2 for figures in rounds))
    # A few rounds may agree by chance, more closely than their runs do.
    return _of_gains(gains, max(stdev(gains), noise))


def of_ratios(ratios: list[float]) -> Comparison:
    """Compares by at least ROUNDS_MIN ratios of B to A, each from runs at the same time."""
    gains = [math.log(ratio) for ratio in ratios]
    return _of_gains(gains, stdev(gains))


def _of_gains(gains: list[float], deviation: float) -> Comparison:
    reach = students_t(len(gains) - 1, CONFIDENCE) * deviation / math.sqrt(len(gains))
    middle = mean(gains)
    return Comparison(math.exp(middle), math.exp(middle - reach), math.exp(middle + reach))


def gate(results: list[tuple[Comparison, float]]) -> int:
    """The exit code for comparisons, each with the share by which B may be slower."""
    if any(result.is_regression(allowed) for result, allowed in results):
        return REGRESSED
    return PASSED if all(result.excludes_regression(allowed) for result, allowed in results) else UNDECIDED


def _weighted(weights: tuple[float, ...], figures: list[float]) -> float:
    return sum(weight * math.log(figure) for weight, figure in zip(weights, figures))
