"""bench/results.sh makes the tables of bench/RESULTS.md, and README repeats only figures that are there."""

from __future__ import annotations

import json
import os
import re
import shutil
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
from confinement import why_not
from documents import code_lines
from PIL import Image
from support import BY_COUNT, CHECKOUT, PACED, PROGRAMS, PROGRAMS_ABSENT, programs_absent

from bench.launcher.common.errors import LaunchError, UsageError
from bench.results import __main__ as script
from bench.results import generators, page, pictures, run_series, sections
from bench.results.__main__ import common_commit, measured
from bench.results.client_series import ClientSeries
from bench.results.fake_store import Delays
from bench.results.run_series import RunSeries
from bench.results.section import Section

RESULTS = (CHECKOUT / "bench/RESULTS.md").read_text(encoding="utf-8")
PAGE = "before\n<!-- a -->\nold\n<!-- end -->\nbetween\n<!-- b -->\n<!-- end -->\nafter\n"
SMALL = "--secs 5 --warmup-secs 0 --records 1000 --tasks 2 --batch-size 64 --in-flight 256"
PACED_SMALL = " ".join((SMALL, *PACED))
COUNTED_SMALL = " ".join((SMALL, *BY_COUNT))

needs_programs = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)
needs_redis = pytest.mark.skipif(not shutil.which("redis-server") or not shutil.which("redis-benchmark"), reason="Redis is not installed")


def test_only_the_blocks_change() -> None:
    filled = page.filled(PAGE, {"a": [r"\1 new"], "b": ["one", "two"]})
    assert filled == "before\n<!-- a -->\n\\1 new\n<!-- end -->\nbetween\n<!-- b -->\none\ntwo\n<!-- end -->\nafter\n"


@pytest.mark.parametrize(("names", "odd"), [("a", "b"), ("abc", "c")])
def test_a_block_without_a_section_or_a_section_without_a_block_is_refused(names: str, odd: str) -> None:
    with pytest.raises(LaunchError, match=f": {odd}$"):
        page.filled(PAGE, {name: [] for name in names})


def test_a_missing_block_is_refused_before_anything_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "page.md").write_text(RESULTS.replace("<!-- memory -->", ""), encoding="utf-8")
    monkeypatch.setattr(script, "PAGE", tmp_path / "page.md")
    with pytest.raises(LaunchError, match=r": memory$"):
        script._publish(tmp_path / "no-programs")


def test_a_figure_is_the_median_with_its_range() -> None:
    assert page.spread([9, 1, 2], str) == "2 (1 to 9)"
    assert page.spread([4], str) == "4"


def test_the_page_has_the_commands_and_flags_of_every_section() -> None:
    blocks = page.blocks(RESULTS)
    assert sorted(blocks) == sorted(["machine", *(section.name for section in sections.SECTIONS)])
    for section in sections.SECTIONS:
        block = blocks[section.name]
        assert code_lines(block) == section.commands()
        rows = getattr(section, "variants", None) or getattr(section, "loads", None)
        if isinstance(rows, dict):
            assert re.findall(r"\| `(-.*?)` \|", block) == [flags for flags in rows.values() if flags]


def test_the_page_has_no_table_of_another_origin() -> None:
    assert "|" not in page.BLOCK.sub("", RESULTS)


def test_the_rates_in_readme_are_on_the_page() -> None:
    readme = (CHECKOUT / "README.md").read_text(encoding="utf-8")
    rates = re.findall(r"[\d.]+ [Mk]\b", readme)
    assert len(rates) > 4
    # The course's record is no measurement of ours.
    assert [rate for rate in rates if not re.search(rf"[ (]{re.escape(rate)}\b", RESULTS)] == ["31.3 M"]


def test_only_release_builds_of_one_unchanged_commit_are_measured() -> None:
    assert common_commit(["batchkv-server 0.1.1 (0123abc)", "batchkv-client 0.1.1 (0123abc)"]) == "0123abc"
    for commits in (("0123abc", "4567def"), ("0123abc-dirty",), ("debug",), ("unknown",)):
        with pytest.raises(UsageError, match="not release builds of one commit"):
            common_commit([f"batchkv-server 0.1.1 ({commit})" for commit in commits])


@dataclass
class Counting:
    """A section whose data is the number of its measurements. The first one makes no table."""

    name: str = "counting"
    flags: str = ""
    calls: int = field(default=0, repr=False)

    def measure(self, _programs: Path, _files: Path) -> int:
        self.calls += 1
        return self.calls

    def rows(self, data: int) -> list:
        if data == 1:
            raise LaunchError("no table")
        return []


def test_a_section_is_measured_until_it_has_a_table_for_its_settings(tmp_path: Path) -> None:
    section = Counting()
    with pytest.raises(LaunchError):
        measured(section, tmp_path, tmp_path)
    assert [measured(section, tmp_path, tmp_path) for _ in range(2)] == [2, 2]
    section.flags = "other"
    assert measured(section, tmp_path, tmp_path) == 3


def test_an_event_without_effect_makes_no_row() -> None:
    with pytest.raises(LaunchError, match="'1s add' had no effect"):
        run_series.pauses([{"events": [{"event": "1s add", "took": False}]}])


def table_of(section: Section, directory: Path) -> list[dict[str, str]]:
    """The rows of a real measurement. Its data passes through a file, as when a measurement is resumed."""
    return section.rows(json.loads(json.dumps(section.measure(PROGRAMS, directory))))


def number(text: str) -> float:
    return float(text.split()[0].replace(",", ""))


@needs_programs
@pytest.mark.full
@pytest.mark.parametrize(
    ("section", "title", "column"),
    [
        (sections.ONE_SERVER, "a log on disk", "CPU, ns/op"),
        (sections.MEMORY, "large values", "times keys and values"),
        (sections.EVENTS, "a leader is stopped", "acknowledged writes"),
    ],
    ids=["speed", "memory", "pauses"],
)
@pytest.mark.loaded_cluster
def test_runs_make_a_row(section: RunSeries, title: str, column: str, tmp_path: Path) -> None:
    short = replace(section, flags=f"{section.flags} {PACED_SMALL}", variants={title: section.variants[title]}, rounds=1)
    (row,) = table_of(short, tmp_path)
    assert row["run"] == title and number(row[column]) > 0


@needs_programs
@pytest.mark.full
def test_a_run_that_fails_ends_the_measurement(tmp_path: Path) -> None:
    with pytest.raises(LaunchError, match="runs have failed, see above: wrong"):
        replace(sections.ONE_SERVER, variants={"wrong": "--engine none"}, rounds=1).measure(PROGRAMS, tmp_path)


@needs_programs
@needs_redis
@pytest.mark.full
@pytest.mark.parametrize(
    ("section", "flags"),
    [
        (sections.REDIS_BENCHMARK_REPLICATED, "-t set -n 100"),
        (replace(sections.LIBRARY, command="batchkv-bench library-load --secs 1", stores={"one": sections.STORES["batchkv"]}), "--tasks 2"),
        (replace(sections.FULL_CACHE, stores={"one": sections.FULL_CACHE.stores["batchkv"]}), f"{SMALL} --rate 1000"),
    ],
    ids=["redis-benchmark", "library", "cache"],
)
def test_a_client_has_a_figure_for_each_store(section: ClientSeries, flags: str, tmp_path: Path) -> None:
    (row,) = table_of(replace(section, loads={"small": flags}, rounds=1), tmp_path)
    assert all(number(row[store]) > 0 for store in section.stores)


@needs_programs
@needs_redis
@pytest.mark.full
def test_the_comparison_names_the_threads_of_each_store(tmp_path: Path) -> None:
    short = replace(sections.SHORT_KEYS, study="batchkv redis --no-trials --repetitions 1", loads=(SMALL,))
    rows = {row["store"].split()[0]: row for row in table_of(short, tmp_path)}
    assert rows["batchkv"]["threads"] == str(len(os.sched_getaffinity(0)))
    assert int(rows["Redis"]["threads"]) >= 1 and rows["Redis"]["times Redis"] == "1.00"


@needs_programs
@pytest.mark.full
@pytest.mark.loaded_cluster
def test_a_row_has_the_partitions_of_its_label(tmp_path: Path) -> None:
    short = replace(sections.REPLICATED, study="batchkv-replicated-4 --no-trials --repetitions 1", loads=(COUNTED_SMALL,))
    (study,) = short.measure(PROGRAMS, tmp_path)
    assert sections.store_series.title("batchkv-replicated-4", study) == "batchkv, 4 partitions"
    assert study["summary"]["cluster"]["partitions"] == 4


@needs_programs
@needs_redis
@pytest.mark.full
def test_each_generator_has_a_rate(tmp_path: Path) -> None:
    installed = (generators.OURS, generators.REDIS_BENCHMARK)
    short = replace(sections.GENERATORS, stores={"redis": (generators.Load(2, 4, 10_000),)}, generators=installed, rounds=1)
    (row,) = table_of(short, tmp_path)
    assert row["connections x depth"] == "2 x 4" and all(number(row[generator.program]) > 0 for generator in installed)


@needs_programs
@pytest.mark.full
def test_each_kind_of_command_has_a_cpu_time(tmp_path: Path) -> None:
    short = replace(sections.REDIS_COMMANDS, flags="--records 1000 --tasks 2 --batch-size 64 --warmup-secs 0", operations=100_000, rounds=1)
    assert [number(row["server CPU, ns/op"]) > 0 for row in table_of(short, tmp_path)] == [True] * len(short.loads)


@needs_programs
@pytest.mark.full
@pytest.mark.skipif(not shutil.which("go"), reason="go is not installed")
def test_the_plain_client_and_the_bridge_each_have_a_rate(tmp_path: Path) -> None:
    short = replace(sections.BRIDGE, flags="--tasks 8 --records 1000 --secs 1", loads={"small": "--batch-size 16"}, rounds=1)
    (row,) = table_of(short, tmp_path)
    assert number(row["plain client"]) > 0 and number(row["through the bridge"]) > 0


def test_the_last_lines_of_checks_and_the_counts_of_planted_bugs_become_rows() -> None:
    printed = ["Not tried: expiry.\nNo bug was found in 9 loads. That is no proof: x.\n", "A bug showed in: pause, cut.\n"]
    rows = replace(sections.CHECKS, stores=("a", "b")).rows([{"secs": 1, "printed": text} for text in printed])
    assert [row["result"] for row in rows] == ["no bug in 9 loads", "a bug in pause, cut"]
    counts = "one-bug    races   3 of 3  BUG: 1 of 2  gets\n  a second line\nanother    races   2 of 3  passed: x\n"
    section = sections.PlantedBugs("", 3)
    assert section.rows(f"{counts}bugs tried: 2\n") == [{"load": "`races`", "bugs": "2", "runs that found their bug": "5 of 6"}]
    with pytest.raises(LaunchError, match="has ended early"):
        section.rows(counts)


@needs_programs
@pytest.mark.full
@pytest.mark.skipif(not shutil.which("chromium"), reason="chromium is not installed")
@pytest.mark.all_formats
def test_a_report_and_a_chart_become_pictures(tmp_path: Path) -> None:
    of_the_run = next(iter(sections.PICTURES.sources.values()))
    data = replace(sections.PICTURES, sources={f"./run-cluster.sh {PACED_SMALL}": of_the_run}).measure(PROGRAMS, tmp_path)
    pictures.publish(data, tmp_path)
    with Image.open(tmp_path / "report.png") as report, Image.open(tmp_path / "latency-over-time.png") as chart:
        assert (report.width, chart.width) == (pictures.WIDE_PIXELS, pictures.NARROW_PIXELS)
        assert report.height > 400, "the picture ends above the results"


@needs_programs
@pytest.mark.full
@pytest.mark.skipif(why_not() is not None, reason=str(why_not()))
@pytest.mark.loaded_cluster
@pytest.mark.cgroup_v1
@pytest.mark.deployments
def test_a_server_has_peaks_within_its_limits(tmp_path: Path) -> None:
    (row,) = table_of(replace(sections.PEAKS, kinds={256: "single"}), tmp_path)
    assert (row["kind"], row["container, MiB"], row["the formula allows, MiB"]) == ("`single`", "256", "992")
    assert 0 < number(row["peak resident, MiB"]) <= 256


def test_a_kind_without_peaks_makes_no_table() -> None:
    with pytest.raises(LaunchError, match="the peaks of each kind"):
        sections.PEAKS.rows("seed 2, members: memory 768 of 1024 MiB, disk 2051 of 2352 MiB\n")


def test_the_fake_store_follows_its_schedule() -> None:
    delays = Delays(read=1, write=2, each_hundredth=10, stall=300, stall_period=1000)
    commands = [(1, False, 500), (2, True, 500), (200, False, 500), (3, False, 2100)]
    assert [delays.of(*command) for command in commands] == [1, 2, 11, 201]


@needs_programs
@needs_redis
@pytest.mark.full
def test_no_client_reports_less_than_a_known_delay(tmp_path: Path) -> None:
    rows = table_of(replace(sections.KNOWN_DELAYS, stores={"2 ms": Delays(0.002, 0.002)}, secs=2), tmp_path)
    assert [min(map(float, row["p50, ms"].split("/"))) >= 2 for row in rows] == [True] * 3
