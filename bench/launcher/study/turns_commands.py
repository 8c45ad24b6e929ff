"""Starts the commands that measure in turns. Those that can use nodes first connect to them, and tell their duration."""

from __future__ import annotations

from bench.launcher.command_line.arguments import parse as parse_launcher_args
from bench.launcher.common import installation
from bench.launcher.common.errors import UsageError
from bench.launcher.machines import ssh_masters
from bench.launcher.machines.nodes import Node, parse_hosts_file
from bench.launcher.study.analysis import description
from bench.launcher.study.cluster_studies import idle, replication_cost
from bench.launcher.study.compare_study import compare, interleaved, saved_results
from bench.launcher.study.compare_study.comparison import ORDER
from bench.launcher.study.engine import logout, measurement, time_estimate
from bench.launcher.study.engine.progress import duration
from bench.launcher.study.knee_study import knee
from bench.launcher.study.stores_study import stores


def start_compare(argv: list[str]) -> int:
    own, flags = measurement.split(argv)
    typed = compare.parse(own)
    saved_a, saved_b = map(saved_results.find, (typed.a, typed.b))
    if saved_a and saved_b:
        if "--" in argv or typed.interleaved or typed.fail_on_regression is not None or typed.fail_on_latency is not None:
            raise UsageError("saved results did not run in turns, so they take neither thresholds nor flags of a run: leave these out")
        return saved_results.main(saved_a, saved_b, typed.studies.absolute(), argv)
    if saved_a or saved_b:
        raise UsageError(f"{typed.b if saved_a else typed.a!r} holds no results, but the other side does: name two runs, or two studies")
    sides = [description.split(text) for text in (typed.a, typed.b)]
    launched = []
    for name, words in zip("AB", sides):
        if not words:
            continue
        if words[0].startswith("-"):
            launched.append([*words, *flags])
        elif "://" not in words[0]:  # a commit
            installation.require_checkout(f"{words[0]!r} is no store and no flag, and comparing commits needs a checkout")
            launched.append([*words[1:], *flags])
        elif typed.interleaved:
            raise UsageError(f"{name} is a running store, which --interleaved cannot pause: leave that flag out")
        else:
            launched.append(measurement.without_servers(["--target", *words, *flags]))
        if typed.interleaved:
            interleaved.check_flags(name, launched[-1])
    common = flags[len(measurement.SHORT) :]
    run_secs = [time_estimate.of_run([*measurement.SHORT, *words, *common]) for words in sides]
    round_secs = max(run_secs) if typed.interleaved else ORDER.count("A") * sum(run_secs)
    # Each side has one more run, which does not count.
    secs = sum(run_secs) + typed.rounds * round_secs
    with logout.connected([parse_launcher_args(words) for words in launched]):
        logout.announce(duration(secs))
        return compare.main(argv)


def start_stores(argv: list[str]) -> int:
    own, flags = measurement.split(argv)
    typed = stores.parse(own)
    hosts = parse_hosts_file(typed.hosts_file) if typed.hosts_file else []
    nodes = [Node(index, "client" if host is hosts[-1] else "server", host) for index, host in enumerate(hosts)]
    run_secs = time_estimate.of_run(flags)
    trials = "" if typed.no_trials or typed.event else f" plus {duration(run_secs)} per trial"
    with ssh_masters.opened(nodes, tuple(typed.ssh_option)):
        logout.announce(f"{duration(typed.rounds * run_secs)} per store{trials}")
        return stores.main(argv)


# The commands with flags of their own.
OWN_FLAGS = {
    "compare": start_compare,
    "stores": start_stores,
    "knee": knee.main,
    "replication-cost": replication_cost.main,
    "idle": idle.main,
}
