"""Finds the program that takes a flag unknown to the launcher: it asks the programs and keeps no list."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from bench.launcher.command_line.arguments import Config, located
from bench.launcher.common.errors import UsageError
from bench.launcher.machines.testbeds import Testbed
from bench.launcher.run.plan import flag_value, founding_flags

# The client's default values.
WARMUP_SECS_DEFAULT = 5
WINDOW_SECS_DEFAULT = 30.0
SEED_DEFAULT = 1
# Older clients lack these flags.
SHARES_MACHINE = "--shares-machine"
REFUSE_OVERWRITE = "--refuse-overwrite"

# Asks a program whether it takes these flags.
Takes = Callable[[tuple[str, ...]], bool]


def assign(config: Config, client_takes: Takes, server_takes: Takes) -> Config:
    """Passes the given flags to the clients, except for those that only servers take."""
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
    if config.store and config.store.options:
        of_client += ["--target-options", target_options(config.store.options, of_client)]
    if config.target:
        of_client += _located_certificates(of_client)
    if config.testbed:
        added = testbed_flags(config.testbed, config.colocate, of_client)
        of_client += added
        config = replace(config, has_testbed_tasks="--tasks" in added)
    if (config.colocate or config.testbed) and client_takes((*of_client, SHARES_MACHINE)):
        of_client.append(SHARES_MACHINE)
    return replace(config, client_args=tuple(of_client), server_args=tuple(of_server), passed_on=())


def target_options(own: tuple[str, ...], flags: list[str]) -> str:
    """A store's own options, on which its name and guarantee depend, and those in the client's flags; raises a UsageError."""
    given = [option for option in (flag_value(flags, "--target-options") or "").split(",") if option and option not in own]
    names = {option.partition("=")[0] for option in own}
    if clashing := [option for option in given if option.partition("=")[0] in names]:
        raise UsageError(f"--target-options {clashing[0]} would replace {','.join(own)}, which defines this store: leave it out")
    return ",".join([*own, *given])


def _located_certificates(given: list[str]) -> list[str]:
    """The same flags with absolute paths, because a client runs in another directory."""
    paths = {flag: flag_value(given, flag) for flag in ("--tls-ca", "--tls-cert", "--tls-key", "--token-file")}
    return [f"{flag}={located(Path(path)).absolute()}" for flag, path in paths.items() if path]


def testbed_flags(testbed: Testbed, is_colocated: bool, given: list[str]) -> list[str]:
    """The clients' flags that suit a testbed's slow links, as far as the given ones leave them open."""
    names = {"--" + word.lstrip("-").partition("=")[0] for word in given if word.startswith("-")}
    tasks = testbed.colocated_tasks if is_colocated else testbed.tasks
    tasks = testbed.dedup_tasks if "--dedup-answers" in names else tasks
    words = [] if names & {"--tasks", "--numClients"} else ["--tasks", str(tasks)]
    return words if "--warmup-secs" in names else [*words, "--warmup-secs", str(testbed.warmup_secs)]


def server_flags(config: Config, servers: int) -> tuple[str, ...]:
    """The flags of a run's first server, except for its addresses."""
    return (*config.server_args, *(founding_flags(config) or ("--servers", str(servers))))


def client_flags(config: Config) -> tuple[str, ...]:
    """The flags of a client that only checks them, or deals. Another store's address is not known yet."""
    target = ("--target", f"{config.store.protocol}://localhost") if config.store else ()
    return (*config.client_args, *target)


def client_seed(config: Config) -> int:
    """The seed of the run's random streams."""
    given = _value(config, "--seed") or ""
    return int(given) if given.isascii() and given.isdigit() else SEED_DEFAULT


def window_secs(config: Config) -> float:
    """The duration of the clients' measurement; infinity if only they know it, or will refuse the value."""
    given = _value(config, "--secs")
    if given is None and (config.properties or _value(config, "--operations")):
        return float("inf")
    try:
        return WINDOW_SECS_DEFAULT if given is None else float(given.removesuffix("s"))
    except ValueError:
        return float("inf")


def warmup_secs(config: Config) -> float:
    """An estimate: only the clients read all units."""
    given = (_value(config, "--warmup-secs") or "").removesuffix("s")
    return int(given) if given.isdecimal() else WARMUP_SECS_DEFAULT


def summary_flags(config: Config) -> list[str]:
    """The flags of the client that prints the run's summary and decides its exit code."""
    switches = {"--strict": config.strict, "--fail-on-doubt": config.fail_on_doubt, "--details": config.details}
    return [flag for flag, is_given in switches.items() if is_given]


def _value(config: Config, name: str) -> str | None:
    """The value of a flag for the clients."""
    return flag_value([*config.client_args, *(word for words in config.passed_on for word in words)], name)
