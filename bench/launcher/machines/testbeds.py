"""--testbed: experiments that network namespaces on this machine can stand for.

A testbed's links are slower than the real ones by its scale, so that this machine's cores are mostly idle and only the links
limit the rate. `projection` decides whether real nodes could reach the measured rate times the scale.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Testbed:
    """Equal nodes on one switch."""

    name: str
    nodes: int
    real_link_bits_per_sec: int  # in each direction
    scale: int
    tasks: int  # of each client: enough to keep the links full, and few enough for latencies of seconds
    colocated_tasks: int  # the same with --colocate: a task waits for the slowest of twice as many servers
    dedup_tasks: int  # the same with --dedup-answers, whose answers are shorter and vary more in length
    warmup_secs: int  # longer than the latencies, so that the queues have filled
    slowdown: int  # the factor by which time limits grow, mostly for loading the records
    # The defaults are those of m510.
    threads: int = 16  # the hardware threads of a real node
    thread_slowdown: float = 2.5  # assumed: one of them needs so many times the CPU time that this machine needs
    thread_ops_per_sec_max: float = 3.2e6  # assumed: of a client or a server, however fast this machine is
    round_trip_us: int = 200  # assumed: of a small request between real nodes under load, through both kernels and programs

    @property
    def link_bits_per_sec(self) -> int:
        return self.real_link_bits_per_sec // self.scale


M510 = Testbed(
    "m510", nodes=8, real_link_bits_per_sec=10**10, scale=200, tasks=2, colocated_tasks=4, dedup_tasks=6, warmup_secs=10, slowdown=4
)
TESTBEDS = {M510.name: M510}
# Queues take seconds to fill on a testbed. Until then the hottest server slows no other, and the rate is too high.
WARMUP_SECS_MIN = max(testbed.warmup_secs for testbed in TESTBEDS.values())
