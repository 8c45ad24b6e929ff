"""Pure: figures as text. Charts, pages and printed tables all round here, so that they agree."""

from __future__ import annotations

PREFIXES = {"G": 1e9, "M": 1e6, "k": 1e3}


def percent(share: float, decimals: int = 0) -> str:
    return f"{share * 100:.{decimals}f} %"


def ms_text(value: float) -> str:
    """Three digits without an exponent: 1,290 or 12.3 or 0.0123."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def ops_text(value: float) -> str:
    """A count with its SI prefix: 13.2 M, 640 k, 0."""
    for prefix, limit in PREFIXES.items():
        if value >= limit * 0.9995:  # values that round to 1,000 get the next prefix
            return f"{value / limit:.3g} {prefix}"
    return f"{value:.3g}"


def many(count: int, noun: str) -> str:
    return f"{count} {noun}{'s' * (count != 1)}"


def hit_rate_text(share: float) -> str:
    """A percentage that never rounds misses away."""
    return "over 99.99 %" if 0.9999 < share < 1 else f"{share * 100:.4g} %"


def rate_text(ops_per_sec: float, decimals: int) -> str:
    """A rate with its unit. From a million on it has these decimals: 13.210 M ops/s, but 1.45 k ops/s."""
    return f"{ops_per_sec / 1e6:.{decimals}f} M ops/s" if ops_per_sec >= 1e6 else f"{ops_text(ops_per_sec)} ops/s"
