from __future__ import annotations

import pytest

from bench.launcher.machines import hardware


@pytest.mark.parametrize(
    ("megabits", "shaping", "bits_per_sec"),
    [("10000", "qdisc mq 0: root", 1e10), ("10000", "qdisc tbf 1: root rate 200Mbit burst 32Kb", 2e8), ("-1", "", None)],
)
def test_a_link_has_the_lower_of_its_rates(megabits: str, shaping: str, bits_per_sec: float | None) -> None:
    said = {"memory": "MemTotal:  1024 kB", "megabits": megabits, "shaping": shaping}
    assert hardware.of_answers(said) == hardware.Hardware(1 << 20, bits_per_sec)
