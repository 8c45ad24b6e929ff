"""Names and signatures that users' scripts rely on, although the launcher and the reports could do without them."""

from __future__ import annotations

import inspect
from pathlib import Path
from pkgutil import resolve_name

import pytest
from bench.launcher.errors import SshFailed

from bench.launcher import shell
from plots import run_page, stores

NAMES = {
    "bench.launcher.arguments": "USAGE",
    "bench.launcher.kubernetes": "PORT",
    "bench.launcher.study.arguments": "USAGE",
    "bench.launcher.study.main": "OWN_FLAGS",
    "plots.figures": "LABEL_WIDTH",
    "plots.findings": "HOT CROWDED LINK_FULL LIMITING_RULES is_crowded",
    "plots.page": "dense",
    "plots.run_page": "LATENCIES OUTCOMES",
    "plots.study_figures": "LOG_RATIO US_TO_MS",
    "plots.study_page": "METRICS OF_FAULTS printed_table",
    "plots.style": "percent ms_text ops_text",
}
PARAMETERS = {
    "bench.launcher.study.compare:check": "sides summaries",
    "bench.launcher.study.course:Result.text": "self metric form unit",
    "bench.launcher.study.turns_page:write": "directory argv sentences notices runs settings",
    "bench.launcher.testbeds:Testbed": "name nodes real_link_bits_per_sec scale tasks colocated_tasks dedup_tasks warmup_secs slowdown",
    "plots.deployment:testbed_notice": "summary",
    "plots.page:Image": "name title caption source",
    "plots.page:Page": "kind title byline badges notices sentences reasons figures images tables facts notes command",
    "plots.run_page:images": "base folder last",
}


@pytest.mark.parametrize("module", NAMES)
def test_a_module_keeps_its_names(module: str) -> None:
    assert set(NAMES[module].split()) <= set(dir(resolve_name(module)))


@pytest.mark.parametrize("function", PARAMETERS)
def test_further_parameters_come_last_and_are_optional(function: str) -> None:
    names = PARAMETERS[function].split()
    assert list(inspect.signature(resolve_name(function)).bind(*names).arguments) == names


def test_a_failure_of_ssh_is_a_failed_script() -> None:
    error = SshFailed("no route")
    assert isinstance(error, shell.ScriptFailed) and error.code == 255


def test_a_chart_is_drawn_and_found_without_a_summary(tmp_path: Path) -> None:
    stores.draw([("redis", 2, 1, 3)], "ops/s", tmp_path / "stores")
    assert [image.name for image in run_page.images(tmp_path)] == ["stores"]
