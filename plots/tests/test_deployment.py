"""Colocated nodes and the testbed, from summaries made for these tests: the figures, and the studies `record` and `course`."""

from __future__ import annotations

import csv
import json
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from bench.launcher.study.analysis.metrics import METRICS, RECORD_WORKLOAD
from bench.launcher.study.grid_studies import arguments, presets
from bench.launcher.study.grid_studies.study_dir import KEYS, StudyDir
from plots import deployment, findings, plot, run_page, study, study_page
from plots.page import Page

TESTBED = {"name": "m510", "scale": 200.0, "link_bits_per_sec": 5e7}
USAGE = {
    "secs": 2.0, "cores": 4, "user_cores": 0.5, "system_cores": 0.25, "softirq_cores": 0.25, "busiest_core": 0.5,
    "memory_used_bytes": 2**30, "process_memory_bytes": 2**25, "process_cpu_secs": 0.5,
    "received_bytes": 2e7, "sent_bytes": 2e7, "link_received_bytes": 1e6, "link_sent_bytes": 1e7,
}  # fmt: skip


def summary(servers: int, clients: int, colocated: bool = False, testbed: bool = False, ops_per_sec: float = 156_500) -> dict:
    first_client = 0 if colocated else servers
    programs = [(index, "server") for index in range(servers)] + [(first_client + index, "client") for index in range(clients)]
    counts = {"gets": 1, "puts": 1, "deletes": 0}
    server = {"address": "10.0.0.1:1", "share": 1 / servers, "answered": counts, "unknown": counts}
    return {
        "verdict": "VALID", "reasons": [], "commit": "abc", "flags": {}, "workload": RECORD_WORKLOAD,
        "ops_per_sec": ops_per_sec, "reads_per_sec": ops_per_sec, "writes_per_sec": 0, "measured_secs": 2.0,
        "verified": 1, "verify_failures": 0, "errors": 0,
        "clients": clients,
        **({"projection": {"ops_per_sec": 200 * ops_per_sec, "reason": None}} if testbed else {}),
        "per_server": [server | {"ops_per_sec": 1000, "median_ops_per_sec": 1000}] * servers,
        "nodes": [{"name": f"node{index}", "role": role, "cpu_ns_per_op": 50.0, "usage": USAGE} for index, role in programs],
        "deployment": {"placement": "load", "partitions": 128, "colocated": colocated, "testbed": TESTBED if testbed else None},
    }  # fmt: skip


def studied(line: str, nodes: int, directory: Path, summary_of: Callable[[dict], dict]) -> Page:
    """The page of a study whose runs have these summaries, by their flags."""
    typed = arguments.parse([*line.split(), "--repetitions", "1"])
    definition = presets.definition(typed, presets.Capacity(2, nodes, cuts=False))
    tables = presets.PRESETS[typed.command].report_tables
    folder = StudyDir(directory, "study", definition, lambda rows: [table.to_json() for table in tables(definition, rows)])
    for run in definition.runs():
        folder.add(dict.fromkeys(KEYS, "") | vars(run) | {"verdict": "VALID", "summary": summary_of(definition.flags_of(run))})
    return study_page.make(folder.path, None)


def column(page: Page, title: str, name: str) -> list[str]:
    table = next(table for table in page.tables + page.folded_tables if table.title == title)
    return [row[[each.name for each in table.columns].index(name)].text for row in table.rows]


def test_a_colocated_machine_counts_once_and_its_programs_add_up() -> None:
    run = summary(2, 2, colocated=True)
    node, _ = deployment.nodes(run)
    assert (node.roles, node.busy_cores, node.memory_used_bytes) == ("server and client", 1.0, 2**30)
    assert (node.process_cores, node.process_memory_bytes) == (0.5, 2**26)
    assert findings.others_cores(run) == 0.5


def test_the_nodes_of_one_machine_agree_on_its_memory() -> None:
    run = summary(1, 1)
    run["nodes"][1]["usage"] = USAGE | {"memory_used_bytes": 2**31}
    assert [node.memory_used_bytes for node in deployment.nodes(run)] == [2**30, 2**31]
    run["per_server"] = [{"address": "127.0.0.1:1"}]
    assert [node.memory_used_bytes for node in deployment.nodes(run)] == [2**30, 2**30]


def test_the_network_of_a_node_is_its_link_unless_it_has_none() -> None:
    run = summary(1, 1)
    assert deployment.traffic_bytes(USAGE, run) == (1e6, 1e7)
    assert deployment.traffic_bytes({name: USAGE[name] for name in ("received_bytes", "sent_bytes")}, run) == (2e7, 2e7)
    assert deployment.traffic_bytes(USAGE, {"per_server": [{"address": "127.0.0.1:1"}]}) == (2e7, 2e7)


def test_a_node_of_the_testbed_has_a_link_but_no_machine() -> None:
    run = summary(2, 2, testbed=True)
    node = deployment.nodes(run)[0]
    assert (node.busy_cores, node.memory_used_bytes, node.link_use) == (None, None, 0.8)
    assert findings.others_cores(run) == 0


def test_the_picture_of_the_nodes_has_one_line_for_a_colocated_machine(tmp_path: Path) -> None:
    rows = [USAGE | {"second": second, "node": "node0", "role": role} for second in (1, 2) for role in ("server", "client")]
    with (tmp_path / "nodes.csv").open("w", newline="") as file:
        csv.writer(file).writerows([rows[0].keys(), *(row.values() for row in rows)])
    (node,) = plot.read_nodes(tmp_path / "nodes.csv", summary(1, 1, colocated=True))
    assert (node.role, node.seconds, node.network) == ("server and client", [1, 2], [1e7, 1e7])
    assert node.memory == [deployment.nodes(summary(1, 1, colocated=True))[0].process_memory_bytes] * 2


def test_the_page_of_a_replicated_store_counts_its_members(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plot, "read_summary", lambda _: summary(1, 1) | {"store": {"members": "3"}})
    page, _ = run_page.make(tmp_path, None)
    assert "3 members, 1 client" in page.byline


def test_the_page_of_a_run_names_its_deployment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = summary(2, 2, colocated=True, testbed=True) | {"reference_answers": {"count": 1}}
    monkeypatch.setattr(plot, "read_summary", lambda _: run)
    page, _ = run_page.make(tmp_path, None)
    assert page.title.endswith("on emulated links") and "only the links are emulated" in page.notices[0]
    assert "128 partitions balanced by bytes, the servers answered 50.0 %, 50.0 %" in page.sentences[1] and "colocated" in page.byline
    figures = {figure.name: figure.value for figure in page.figures}
    assert (figures["Projected"], figures["Sum of medians"]) == ("31.3 M ops/s", "2 k ops/s")
    assert (figures["CPU"], figures["Memory"]) == ("0.50 cores", "64 MiB")
    assert column(page, "Utilisation", "node") == ["node0", "node1"]


@pytest.mark.parametrize(
    ("run", "ratio"),
    [
        (summary(4, 4, testbed=True), 1.0),
        (summary(8, 8, colocated=True, ops_per_sec=62.6e6), 2.0),
        (summary(2, 2), None),
        (summary(4, 4, colocated=True), None),
        (summary(4, 4) | {"workload": RECORD_WORKLOAD | {"theta": "0"}}, None),
        (summary(4, 4) | {"per_server": [{"address": "127.0.0.1:1"}] * 4}, None),
    ],
)
def test_only_the_standard_job_on_eight_nodes_is_compared_with_the_record(run: dict, ratio: float | None) -> None:
    assert METRICS["record_ratio"].of(run) == ratio


@pytest.mark.parametrize("nodes", [4, 8])
def test_the_steps_to_the_record_are_a_table_and_a_picture(nodes: int, tmp_path: Path) -> None:
    def run(flags: dict) -> dict:
        return summary(nodes, nodes, True, True, 313_000) if "colocate" in flags else summary(nodes // 2, nodes // 2, testbed=True)

    page = studied("record", nodes, tmp_path, run)
    title = "Steps to the course record"
    assert [image.title for image in page.images] == [title] and "only the links are emulated" in page.notices[0]
    assert column(page, title, "projected ops/s") == ["31.3 M", "31.3 M", "62.6 M", "62.6 M"]
    assert column(page, title, "step")[0] == f"{nodes // 2} servers + {nodes // 2} clients, hash placement"
    for rate in ["313 k", *column(page, title, "projected ops/s")]:
        assert f"<!-- {rate} -->" in (tmp_path / "study" / "record.svg").read_text()
    assert ("published" in (tmp_path / "study" / "record.svg").read_text()) == (nodes == 8)
    if nodes == 8:
        assert column(page, title, "of the record") == ["1.00", "1.00", "2.00", "2.00"]


@pytest.mark.parametrize(("hosts", "has_bridges"), [("a:1,b:1", False), ("bridge://a:1,b:1", True)])
def test_the_note_on_nodes_says_that_their_figures_exclude_bridges(hosts: str, has_bridges: bool) -> None:
    run = summary(2, 2) | {"flags": {"hosts": hosts}}
    assert ("exclude the bridges" in deployment.nodes_note(run)) == has_bridges


@pytest.mark.full
def test_a_course_report_has_the_peak_its_nodes_and_a_curve_for_each_split(tmp_path: Path) -> None:
    def run(flags: dict) -> dict:
        return summary(flags["servers"], flags["clients"], ops_per_sec=1000 * flags["servers"] + 10 * flags.get("tasks", 0))

    page = studied("course --quick", 4, tmp_path, run)
    assert "do not fit the nodes and were left out: 10" in page.notices[0]
    assert column(page, "Peak throughput", "point") == ["split 2+2, tasks 128, batch-size 1"]
    assert column(page, "Nodes at the peak", "machine CPU %") == ["25"] * 4
    assert column(page, "Nodes at the peak", "Gbit/s out") == ["0.04"] * 4
    assert column(page, "Throughput by servers and clients", "ops/s") == ["1,000", "2,000"]
    assert column(page, "Throughput by tasks", "1+1") == ["1,010", "1,080", "2,280"]
    charts = ["climb", "throughput-split-servers-and-clients", "throughput-batch-size", "throughput-tasks", "utilisation"]
    assert [image.name for image in page.images] == charts and page.folded_images
    assert len(page.tables) == 5 and "100 % of linear scaling" in page.sentences[1]
    for name in ("throughput-batch-size", "throughput-tasks"):
        picture = (tmp_path / "study" / f"{name}.svg").read_text()
        assert "clients 1+1" in picture and "clients 2+2" in picture


def test_a_sweep_of_servers_shows_the_clients_that_ran(tmp_path: Path) -> None:
    page = studied("sweep servers=1,2,3", 4, tmp_path, lambda flags: summary(flags["servers"], 4 - flags["servers"]))
    assert column(page, "Points", "clients") == ["3", "2", "1"]
    assert "clients 3" in (tmp_path / "study" / "throughput-servers.svg").read_text()
    assert "ideal" not in " ".join(page.sentences) and "Scaling" not in [table.title for table in page.tables]


@pytest.mark.parametrize(
    ("projection", "reason"), [({"ops_per_sec": None, "reason": "no link was full"}, "no link was full"), (None, "an older program")]
)
def test_without_a_projection_a_page_has_only_the_reason(projection: dict | None, reason: str, tmp_path: Path) -> None:
    run = summary(4, 4, testbed=True) | {"projection": projection, "hit_rate": 0.25}
    (tmp_path / "summary.json").write_text(json.dumps(run))
    steps = studied("record", 8, tmp_path, lambda _: run)
    for page in (run_page.make(tmp_path, None)[0], steps):
        text = str(replace(page, images=[]))
        assert text.count(reason) == 1 and "25 %" in text
        assert not any(word in text.lower() for word in ("projected", "scaled", "times the record"))
    assert "projected" not in (tmp_path / "study" / "record.svg").read_text()


def test_a_point_needs_a_projection_in_most_of_its_runs() -> None:
    full = summary(1, 1, testbed=True)
    idle = full | {"projection": None}
    assert deployment.lacks_projection([full, idle, idle]) and not deployment.lacks_projection([full, full, idle])
    assert not deployment.lacks_projection([summary(1, 1)])


@pytest.mark.parametrize("verdict", ["QUALIFIED", "INVALID"])
def test_caveats_stand_once_and_invalid_is_in_the_chart(verdict: str, tmp_path: Path) -> None:
    rules = ["refused"] * (verdict == "INVALID") + ["shared-machine", "link-full"]
    checked = [{"rule": rule, "outcome": "spoke", "on": ""} for rule in rules] + [{"rule": "lost-writes", "outcome": "not-asked", "on": ""}]
    kinds = {"refused": "fault", "shared-machine": "setting", "link-full": "note"}
    findings = [{"rule": rule, "reason": rule, "kind": kinds[rule]} for rule in rules]
    run = summary(1, 1) | {"verdict": verdict, "findings": findings, "checked": checked}
    (tmp_path / "summary.json").write_text(json.dumps(run))
    (tmp_path / "throughput.csv").write_text("second,ops\n1,100\n")
    page, _ = run_page.make(tmp_path, None)
    assert column(page, "Checks", "outcome") == ["failed", "setting", "note"][-len(rules) :]
    chart = (tmp_path / "throughput.svg").read_text()
    if verdict == "INVALID":
        assert verdict in chart and page.first_fault == (verdict, "refused")
    else:
        assert verdict not in chart and page.first_fault is None
        assert page.caveats == "Setting: clients and servers shared a machine." and "shared" not in page.images[0].caption


def test_a_caption_names_the_load_that_no_axis_shows(tmp_path: Path) -> None:
    def run(flags: dict) -> dict:
        return summary(1, 1) | {"flags": {"tasks": str(flags["tasks"]), "batch-size": "8192"}}

    page = studied("sweep tasks=1,4", 2, tmp_path, run)
    assert "Tasks per client: 1 to 4; batch size: 8,192." in page.images[0].caption


@pytest.mark.parametrize(("has_projection", "rate", "traffic"), [(True, "31.3", ["0.80", "8.00"]), (False, "–", ["–", "–"])])
def test_scripts_find_the_scaled_columns_that_readers_never_see(has_projection: bool, rate: str, traffic: list[str]) -> None:
    run = summary(4, 4, testbed=True) | ({} if has_projection else {"projection": None})
    tables = []
    for kind in ("record", "course"):
        definition = presets.definition(arguments.parse([kind]), presets.Capacity(2, 8, cuts=False))
        rows = [{"part": part, "point": point, "verdict": "VALID", "summary": run} for part, point in definition.points]
        tables += presets.PRESETS[kind].report_tables(definition, rows)
    step, peak, node, split, *_ = (dict(zip(each["columns"], each["rows"][0])) for each in (table.to_json() for table in tables))
    assert step["step"] == "half servers, p mod N"
    assert [row["scaled M ops/s"] for row in (step, peak, split)] == [rate] * 3
    assert [node["scaled in"], node["scaled out"]] == traffic
    printed = "\n".join(line for table in tables for line in table.lines())
    assert "scaled" not in printed and ("projected" in printed) == has_projection


def test_the_offered_rate_is_that_of_all_clients(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = summary(1, 2) | {"flags": {"rate": "3000"}, "latency_us": defaultdict(int, p50=1)}
    monkeypatch.setattr(plot, "read_summary", lambda _: run)
    assert "The offered rate was 6 k ops/s." in " ".join(run_page.make(tmp_path, None)[0].sentences)


def test_a_study_names_its_stores_and_its_nodes(tmp_path: Path) -> None:
    names = {"ex/store.toml": "go-map", "a.toml": "twin", "b.toml": "twin"}
    definition = presets.definition(
        arguments.parse(["sweep", "tasks=1", "--repetitions=1"]), presets.Capacity(2, 0, cuts=False)
    )
    folder = StudyDir(tmp_path, "sweep", replace(definition, parts={"grid": {"store": list(names)}}))
    for run in folder.pending(retry_failed=False):
        figures = summary(1, 1) | {"store": {"name": names[run.point["store"]]}}
        folder.add(dict.fromkeys(KEYS, "") | vars(run) | {"verdict": "VALID", "host": "laptop", "summary": figures})
    (folder.path / "run.json").write_text('{"nodes": [{"host": "me@node0"}, {"host": "node1"}]}')
    data = study.read(folder.path)
    assert sorted(point.name for point in data.points) == ["a.toml", "b.toml", "go-map"]
    assert study_page.make(folder.path, None).byline.endswith("on node0, node1")
