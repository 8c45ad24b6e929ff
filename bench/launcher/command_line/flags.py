"""Finds the program that takes a flag unknown to the launcher: it asks the programs and keeps no list."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace

from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import Settings, flag_value, label_of
from bench.launcher.faults import events
from bench.launcher.machines.testbeds import Testbed
from bench.launcher.programs import client_defaults

# Asks a program whether it takes these flags.
Takes = Callable[[tuple[str, ...]], bool]


def assign(
    config: Config, client_takes: Takes, server_takes: Takes, added: Callable[[list[str]], list[str]] = lambda _: []
) -> Config:
    """Passes the given flags to the clients, except for those that only servers take.

    `added` gets the clients' flags, and returns further ones that the measured store needs.
    """
    of_client = [*config.client_args]
    of_server = [*config.server_args]
    everything = tuple(word for words in config.passed_on for word in words)
    if not config.passed_on or client_takes((*config.client_args, *everything)):
        of_client += everything
    else:
        strange = [words for words in config.passed_on if not client_takes(words)]
        # Some flags are valid only together with others.
        together = server_takes((*config.server_args, *(word for words in strange for word in words)))
        certain = [words for words in strange if together or server_takes(words)]
        beside = (*config.server_args, *(word for words in certain for word in words))
        for words in config.passed_on:
            is_servers = words in certain or (words in strange and server_takes((*beside, *words)))
            (of_server if is_servers else of_client).extend(words)
    if config.events and not any("--" + word.lstrip("-") in ("--audit", "--no-audit", "--cache") for word in of_client):
        # The losses of killed servers are visible only if the clients read back all writes.
        of_client.append("--audit")
    of_client += added(of_client)
    if config.testbed:
        of_testbed = testbed_flags(config.testbed, config.colocate, of_client)
        of_client += of_testbed
        config = replace(config, has_testbed_tasks="--tasks" in of_testbed)
    if config.colocate or config.testbed:
        of_client.append("--shares-machine")
    return replace(config, client_args=tuple(of_client), server_args=tuple(of_server), passed_on=())


def target_options(own: tuple[str, ...], flags: list[str]) -> str:
    """A store's own options, on which its name and guarantee depend, and those in the client's flags; raises a UsageError."""
    given = [option for option in (flag_value(flags, "--target-options") or "").split(",") if option and option not in own]
    names = {option.partition("=")[0] for option in own}
    if clashing := [option for option in given if option.partition("=")[0] in names]:
        raise UsageError(f"--target-options {clashing[0]} would replace {','.join(own)}, which defines this store: leave it out")
    return ",".join([*own, *given])


def testbed_flags(testbed: Testbed, is_colocated: bool, given: list[str]) -> list[str]:
    """The clients' flags that suit a testbed's slow links, as far as the given ones leave them open."""
    names = {"--" + word.lstrip("-").partition("=")[0] for word in given if word.startswith("-")}
    tasks = testbed.colocated_tasks if is_colocated else testbed.tasks
    tasks = testbed.dedup_tasks if "--dedup-answers" in names else tasks
    words = [] if names & {"--tasks", "--numClients"} else ["--tasks", str(tasks)]
    return words if "--warmup-secs" in names else [*words, "--warmup-secs", str(testbed.warmup_secs)]


def client_settings(config: Config) -> Settings:
    """The client's own answer, or a prediction until the client has answered."""
    typed = [*config.client_args, *(word for words in config.passed_on for word in words)]
    return config.client_settings or client_defaults.settings(label_of(typed))


def client_seed(config: Config) -> int:
    seed = client_settings(config)["seed"]
    return int(seed) if seed.isdecimal() else 1


def window_secs(config: Config) -> float:
    """The longest duration of the clients' measurement."""
    return _seconds(client_settings(config)["secs"], math.inf)


def warmup_secs(config: Config) -> float:
    return _seconds(client_settings(config)["warmup-secs"], 0)


def _seconds(text: str, default: float) -> float:
    """A prediction has the value as it was typed, perhaps with a unit that only the client reads."""
    try:
        return float(text.removesuffix("s"))
    except ValueError:
        return default


def fault_flags(config: Config) -> list[str]:
    """Tells a client the times of the events."""
    if not config.events:
        return []
    return ["--fault-secs", ",".join(f"{begin}..{end}" for begin, end in events.spans(config.events))]


def summary_flags(config: Config) -> list[str]:
    """The flags of the client that prints the run's summary and decides its exit code."""
    switches = {"--strict": config.strict, "--fail-on-doubt": config.fail_on_doubt, "--details": config.details}
    return [flag for flag, is_given in switches.items() if is_given]
