"""A study's definition, and all that follows from it and its --config file: its runs, their order and their commands."""

from __future__ import annotations

import json
import random
import re
import shlex
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from itertools import count
from math import prod
from typing import Any

from bench.launcher.command_line.asked_settings import is_running_cache
from bench.launcher.common import installation
from bench.launcher.common.errors import UsageError
from bench.launcher.study.grid_studies.axes import (
    AXES,
    FLAG_NAMES,
    SWITCHES,
    Axes,
    Point,
    Value,
    is_switch,
    points,
    text_of,
)

# They take about a month.
RUNS_MAX = 100_000
# Other names of axes among the clients' flags.
ALIASES = {"numClients": "tasks", "batchSize": "batch-size", **{f"no-{name}": name for name in SWITCHES}}
# The flags that decide where partitions are: a cluster places them itself.
PLACING = {"placement", "assignment", "replicas", "kubernetes"}


@dataclass(frozen=True)
class Run:
    """One run of the plan."""

    order: int  # its position, from 0
    part: str  # the name of its grid
    point: Point
    repetition: int  # from 0

    @property
    def key(self) -> str:
        """Identifies the run within its study."""
        return key(self.part, self.point, self.repetition)

    @property
    def seed(self) -> int:
        """The workload's seed: all points of one repetition get the same operations, and each repetition others."""
        return self.repetition + 1


def key(part: str, point: Point, repetition: int) -> str:
    return json.dumps([part, point, repetition], sort_keys=True)


def flag_names(texts: Iterable[str]) -> set[str]:
    """The flags among arguments of run-cluster.sh, quoted ones too, under the names of their axes."""
    names = {word.lstrip("-").partition("=")[0] for text in texts for word in text.split() if word.startswith("-")}
    return {ALIASES.get(name, name) for name in names}


@dataclass(frozen=True)
class Definition:
    """Two sessions continue the same study exactly if `to_json` of their definitions is equal, or the later has more repetitions."""

    kind: str
    title: str
    parts: dict[str, Axes]
    repetitions: int
    order_seed: int
    flags: dict[str, Value]  # of every run, for example `secs`
    server_args: str
    client_args: str
    launcher_args: list[str]
    # Of runs whose flags name none. A study whose first runs had p mod N keeps it, so that its points stay comparable.
    default_placement: str = "load"
    # Replaces the preset's batch size, because a store is too slow for that. A later session keeps it.
    fitted_batch_size: int | None = None
    # True for a study whose first runs shared connections among their tasks. Its later runs must be comparable.
    shares_connections: bool = False
    # The keys of the points that do not fit the nodes, with repetition 0. A later session may have more nodes.
    left_out: frozenset[str] = frozenset()
    # Precede `client_args`. They follow from the kind, so study.json does not have them.
    load_args: str = ""
    # The value of --connections, by the keys of some points with repetition 0. It follows from the kind and the stores.
    connections: dict[str, int] = field(default_factory=dict)

    def check(self) -> None:
        """Raises a UsageError if the study has no axis, too many runs, or a flag that would replace an axis."""
        if not all(self.parts.values()):
            raise UsageError("a sweep needs an axis, like tasks=1,8,128")
        names = flag_names(self.launcher_args)
        if any("split" in axes and {"servers", "clients"} & {*axes, *names} for axes in self.parts.values()):
            raise UsageError("the axis split sets servers and clients: leave them out, and write pairs like split=1+1,2+6")
        for axis in (axis for axes in self.parts.values() for axis in axes if ALIASES.get(axis, axis) in names):
            raise UsageError(
                f"--{axis} among the flags of {installation.RUN_NAME} would replace the values of the axis {axis} in every run; leave "
                "one of them out"
            )
        if not 1 <= self.runs_total <= RUNS_MAX:
            raise UsageError(f"the study has {self.runs_total} runs; allowed are 1 to {RUNS_MAX}")

    @property
    def runs_total(self) -> int:
        return self.repetitions * (sum(prod(map(len, axes.values())) for axes in self.parts.values()) - len(self.left_out))

    @property
    def points(self) -> list[tuple[str, Point]]:
        """Every point that is run, with the name of its grid."""
        return self._points(are_left_out=False)

    @property
    def points_left_out(self) -> list[tuple[str, Point]]:
        return self._points(are_left_out=True)

    def _points(self, are_left_out: bool) -> list[tuple[str, Point]]:
        every = ((part, point) for part, axes in self.parts.items() for point in points(axes))
        return [at for at in every if (key(*at, 0) in self.left_out) == are_left_out]

    def runs(self) -> list[Run]:
        """All runs in their order: one repetition of every point after the other, each shuffled. So a drift in the machine's
        speed affects all points alike.
        """
        draw = random.Random(self.order_seed)
        rounds = (
            (repetition, *at)
            for repetition in range(self.repetitions)
            for at in sorted(self.points, key=lambda _: draw.random())
        )
        return [Run(order, part, point, repetition) for order, (repetition, part, point) in enumerate(rounds)]

    def pending(self, known: dict[str, int]) -> list[Run]:
        """The runs that are not `known`, which maps the keys of runs to their positions.

        A study that an earlier version began has its runs in another order: the others get the positions that are left.
        """
        taken = set(known.values())
        left = (order for order in count() if order not in taken)
        return [replace(run, order=order) for run, order in zip((r for r in self.runs() if r.key not in known), left)]

    def flags_of(self, run: Run) -> dict[str, Value]:
        """The flags of a run, with the values of its point."""
        flags = self.flags | run.point
        own_words = [f"--{name}" for name, value in flags.items() if value != "no"]
        if not is_running_cache([*own_words, "--client-args", self.client_args, *self.launcher_args]):
            flags["seed"] = run.seed
        if connections := self.connections.get(key(run.part, run.point, 0)):
            flags["connections"] = connections
        if "split" in flags:
            flags["servers"], flags["clients"] = map(int, str(flags.pop("split")).split("+"))
        if self.default_placement != "load" and not PLACING & {*flags, *flag_names(self.launcher_args)}:
            flags["placement"] = self.default_placement
        return dict(sorted(flags.items()))

    def words(self, run: Run) -> list[str]:
        """The arguments of run-cluster.sh for a run."""
        words: list[str] = []
        args = {"--server-args": self.server_args, "--client-args": f"{self.load_args} {self.client_args}".strip()}
        for name, value in self.flags_of(run).items():
            flag = [f"--{FLAG_NAMES.get(name, name)}", _spelled(name, value)]
            taker = AXES.get(name, "--client-args" if name == "seed" else None)
            if is_switch(name, value):
                words.append(f"--{name}" if value == "yes" else f"--no-{name}")
            elif taker is None:
                words += flag
            else:
                args[taker] = f"{args[taker]} {value if taker == flag[0] else shlex.join(flag)}".lstrip()
        return [*words, *(word for pair in args.items() if pair[1] for word in pair), *self.launcher_args]

    def point_words(self, run: Run) -> list[str]:
        """The arguments that a run's point alone asks for."""
        bare = replace(self, flags={}, server_args="", client_args="", load_args="", launcher_args=[], default_placement="load")
        return bare.words(run)

    def command(self, run: Run) -> str:
        """The command that repeats a run."""
        return shlex.join([*installation.RUN.split(), *self.words(run)])

    def to_json(self) -> dict[str, Any]:
        parts = [{"name": name, "axes": axes_to_json(axes)} for name, axes in self.parts.items()]
        derived = ("left_out", "load_args", "connections")
        return {name: value for name, value in vars(self).items() if name not in derived} | {"parts": parts}


def axes_to_json(axes: Axes) -> list[dict[str, Any]]:
    return [{"name": name, "values": values} for name, values in axes.items()]


def all_axes(parts: Collection[Axes]) -> Axes:
    """The axes of all grids, with all their values."""
    every: Axes = {}
    for axes in parts:
        for name, values in axes.items():
            every[name] = list(dict.fromkeys([*every.get(name, ()), *values]))
    return every


def _spelled(name: str, value: Value) -> str:
    """A value as the programs read it."""
    shares = re.fullmatch(r"(\d+\.?\d*)/(\d+\.?\d*)", str(value)) if name == "mix" else None
    if shares is None:
        return text_of(value)
    reads, updates = map(float, shares.groups())
    total = reads + updates or 1.0
    return f"read={text_of(reads / total)},update={text_of(updates / total)}"
