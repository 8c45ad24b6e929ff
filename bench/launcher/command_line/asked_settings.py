"""The settings that the flags of a run ask for, wherever the user has written them."""

from __future__ import annotations

from pathlib import Path

from bench.launcher.command_line.arguments import located
from bench.launcher.common import config_file
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import Settings, flag_value, label_of, label_with_quoted


def asked_settings(flags: list[str]) -> Settings:
    """Includes the flags in quoted strings and in a --config file. Raises a UsageError if that file is unusable."""
    outer = [word for before, word in zip(["", *flags], flags) if before not in ("--server-args", "--client-args")]
    config = flag_value(outer, "--config")
    filed = config_file.read(located(Path(config).expanduser()), (), ()) if config else []
    return label_of(filed) | label_with_quoted(flags)


def is_running_cache(flags: list[str]) -> bool:
    """Whether a run measures a cache that outlives it. Such runs must not share a seed, or each would hit the keys of the one before."""
    try:
        asked = asked_settings(flags)
    except UsageError:  # A run reports that itself, and the report of a finished study does not need the file.
        asked = label_with_quoted(flags)
    return asked.get("cache") == "true" and bool({"target", "hosts", "kubernetes"} & asked.keys())
