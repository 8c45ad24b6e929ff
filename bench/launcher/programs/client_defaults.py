"""Pure: the client's default settings, for the steps that precede the build and so cannot ask the client.

tests/test_program_data.py compares them with the client's own.
"""

from __future__ import annotations

from collections.abc import Mapping

from bench.launcher.common.flag_words import Settings

STANDARD_JOB = {"tasks": "128", "batch-size": "8192", "window": "1"}
DEFAULTS = {"secs": "30", "warmup-secs": "5", "seed": "1", **STANDARD_JOB}
# With any of these, the client takes the rest of its load from the standard job.
LOAD_FLAGS = {*STANDARD_JOB, "in-flight", "rate"}


def settings(given: Mapping[str, str]) -> Settings:
    """Predicts `flags` of --print-settings, for these flags without their dashes. Values stay as they were typed."""
    predicted = dict(DEFAULTS)
    if {"operations", "p"} & given.keys():
        predicted["secs"] = "inf"
    if not LOAD_FLAGS & given.keys():
        predicted["default-load"] = "true"
    return predicted | dict(given)
