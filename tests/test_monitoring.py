"""deploy/prometheus and deploy/grafana in a real Prometheus: each alarm fires when it should, and each query finds real metrics."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from own_machine import until
from support import CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent, run

from bench.launcher.machines.preflight import local_ports

RULES = CHECKOUT / "deploy" / "prometheus" / "batchkv-alerts.yml"
DASHBOARD = CHECKOUT / "deploy" / "grafana" / "batchkv.json"
NEEDED = ("prometheus", "promtool", "prometheus-node-exporter")

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not all(map(shutil.which, NEEDED)), reason="apt-get install prometheus prometheus-node-exporter"),
    pytest.mark.xdist_group("monitoring"),
]

DAY_SECS = 86_400
# For each alarm: a series, its values that are harmless, those that are not, and the minutes until it fires.
# The values are in promtool's notation, one per minute.
LEVEL, RISE = ("0x99", "1x99"), ("7x99", "0+1x99")
CASES = {
    "NotScraped": ('up{job="batchkv"}', "1x99", "_x99", 5),
    "ServerDown": ('up{job="batchkv"}', "1x99", "0x99", 1),
    "MemoryFull": ("batchkv_server_memory_full{}", *LEVEL, 1),
    "DiskFull": ("batchkv_server_disk_full{}", *LEVEL, 1),
    "DiskFailed": ("batchkv_server_disk_failed{}", *LEVEL, 1),
    "PutsRefused": ('batchkv_server_refusals_total{reason="out_of_memory"}', *RISE, 2),
    "ConnectionsRefused": ('batchkv_server_closed_connections_total{reason="no_file_descriptor"}', *RISE, 2),
    "AnswersNotRead": ('batchkv_server_closed_connections_total{reason="buffers_exhausted"}', *RISE, 2),
    "CertificateExpires": ("batchkv_server_certificate_end_seconds{}", f"{15 * DAY_SECS}x99", f"{13 * DAY_SECS}x99", 60),
    "LoginsFail": ("batchkv_server_failed_logins_total{}", *RISE, 6),
    "MajorityLost": ("batchkv_cluster_partitions_without_majority{}", *LEVEL, 1),
    "NoLeader": ("batchkv_cluster_leaderless_partitions{}", *LEVEL, 1),
    "ServerSilent": ("batchkv_cluster_silent_servers{}", *LEVEL, 1),
    "ClusterFull": ("batchkv_cluster_full_servers{}", *LEVEL, 1),
    "ReplicasMissing": ("batchkv_cluster_missing_replicas{}", *LEVEL, 10),
    "ReplicaStopped": ("batchkv_cluster_stopped_replicas{}", *LEVEL, 1),
    "ReplicaBehind": ("batchkv_cluster_members_behind{}", *LEVEL, 10),
    "ElectionsRepeat": ("batchkv_cluster_elections_last_minute{}", *LEVEL, 10),
    "MachineMemoryLow": ('batchkv_server_resident_bytes{instance="kv1:9180"}', "84x99", "86x99", 5),
    "DiskSpaceLow": ('node_filesystem_avail_bytes{instance="kv1:9100",mountpoint="/"}', "21x99", "19x99", 5),
}
# Every case has these series, too. The host `other` is in trouble, but has no server of ours.
BACKGROUND = {
    'up{job="batchkv",instance="kv1:9180"}': 1,
    'node_memory_MemTotal_bytes{instance="kv1:9100"}': 100,
    'node_filesystem_size_bytes{instance="kv1:9100",mountpoint="/"}': 100,
    'up{job="node",instance="other:9100"}': 0,
    'node_filesystem_size_bytes{instance="other:9100",mountpoint="/"}': 100,
    'node_filesystem_avail_bytes{instance="other:9100",mountpoint="/"}': 1,
}


def promtool_case(name: str, values: str, firing: dict[int, bool]) -> dict[str, Any]:
    """`firing` says for some minutes whether this alarm fires. No other one may."""
    series = {key: f"{value}x99" for key, value in BACKGROUND.items() if name != "NotScraped" or "batchkv" not in key}
    series[CASES[name][0]] = values
    fired = [{"labels": f'{{alertname="Batchkv{name}"}}', "value": 1}]
    query = 'count by (alertname) (ALERTS{alertstate="firing"})'
    return {
        "name": f"{name} with {values}",
        "interval": "1m",
        "input_series": [{"series": key, "values": value} for key, value in series.items()],
        "promql_expr_test": [{"expr": query, "eval_time": f"{minute}m", "exp_samples": fired * is_so} for minute, is_so in firing.items()],
    }


def test_each_alarm_fires_on_time_and_only_for_its_cause(tmp_path: Path) -> None:
    assert re.findall(r"alert: Batchkv(\w+)", RULES.read_text()) == list(CASES)
    cases = []
    for name, (_, harmless, harmful, minutes) in CASES.items():
        cases += [promtool_case(name, harmless, {minutes + 1: False}), promtool_case(name, harmful, {minutes - 1: False, minutes: True})]
    (tmp_path / "cases.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": cases}))
    for words in (("check", "config", RULES.with_name("prometheus.yml")), ("test", "rules", tmp_path / "cases.yml")):
        done = subprocess.run(["promtool", *words], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr


@dataclass
class Prometheus:
    """It scrapes a member of a cluster and a single server, both with TLS and users, and a node_exporter."""

    address: str
    client_flags: tuple[object, ...]  # for the single server

    def get(self, path: str, **parameters: str) -> dict[str, Any]:
        url = f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        with urllib.request.urlopen(url, timeout=RUN_SECS_MAX) as answer:
            return json.load(answer)["data"]

    def finds(self, query: str) -> bool:
        """Whether the query has had a result at any time: on a busy machine single scrapes time out."""
        return bool(self.get("query", query=f"last_over_time(({query})[20m:1s])")["result"])

    def has_rates(self) -> bool:
        """Whether each target has answered twice. No target may refuse."""
        errors = [target["lastError"] for target in self.get("targets")["activeTargets"]]
        assert [error for error in errors if error and not re.search("deadline|timeout", error)] == []
        return self.finds("count(sum_over_time(up[1h]) > 1 and up == 1) == 3")

    def rules(self) -> list[dict[str, Any]]:
        return [rule for group in self.get("rules")["groups"] for rule in group["rules"]]

    def absent(self, query: str) -> list[str]:
        """The metrics of a query, with their labels, that no target has. Each alternative of a `reason` counts."""
        selectors = re.findall(r"\b(?:batchkv_\w+|node_\w+|up)\b(?:\{[^}]*\})?", query)
        assert selectors, query
        for name, reasons in re.findall(r'(\w+)\{reason=~"(.*?)"', query):
            selectors += [f'{name}{{reason="{reason}"}}' for reason in reasons.split("|")]
        return [selector for selector in selectors if not self.finds(selector)]


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    if programs_absent():
        pytest.skip(PROGRAMS_ABSENT)
    here = tmp_path_factory.mktemp("prometheus")
    run("batchkv-admin", "certificates", here, "--hosts", "localhost+127.0.0.1")
    for user, roles in (("prometheus", "metrics"), ("alice", "read,write")):
        (here / f"{user}.token").touch(mode=0o600)
        (here / f"{user}.token").write_text(run("batchkv-admin", "user", "add", user, roles, "--file", here / "users"))
    tls = ("--tls-cert", "localhost.pem", "--tls-key", "localhost.key", "--tls-ca", "ca.pem", "--auth-file", "users")
    own, node, member, single, clients = (f"127.0.0.1:{port}" for port in local_ports(5))

    text = re.sub(r"(?m)^( +)# ", r"\1", RULES.with_name("prometheus.yml").read_text()).replace("10s", "2s")
    text = re.sub('"kv1:9100.*"', f'"{node}"', re.sub('"kv1:9180.*"', f'"{member}", "{single}"', text))
    (here / "prometheus.yml").write_text(text)
    shutil.copy(RULES, here)
    with ExitStack() as running:

        def start(ready: str, *words: object) -> None:
            log = here / "output"
            log.unlink(missing_ok=True)
            with log.open("w") as output:
                process = running.enter_context(subprocess.Popen(words, cwd=here, stdout=output, stderr=output))
            running.callback(process.kill)
            until(lambda: process.poll() is not None or ready in log.read_text(), str(words[0]))
            assert process.poll() is None, log.read_text()

        server = (PROGRAMS / "batchkv-server", *tls, "--threads=1", "--metrics-listen")
        start("ready ", *server, member, "--listen=127.0.0.1:0", "--cluster", "--bootstrap", "--replicas=1", "--partitions=1")
        start("ready ", *server, single, f"--listen={clients}", "--max-memory=8MiB")
        collectors = ("--collector.disable-defaults", "--collector.meminfo", "--collector.filesystem")
        # The root of a container is an overlay, which it leaves out by default.
        start("Listening on", "prometheus-node-exporter", f"--web.listen-address={node}", *collectors, "--collector.filesystem.fs-types-exclude=^$")
        start("Server is ready", "prometheus", f"--web.listen-address={own}", "--config.file=prometheus.yml", "--storage.tsdb.path=data")
        found = Prometheus(own, ("--hosts", clients, "--tls-ca", here / "ca.pem", "--token-file", here / "alice.token"))
        until(found.has_rates, "two scrapes")
        yield found


def test_the_alarms_use_metrics_that_exist(prometheus: Prometheus) -> None:
    assert prometheus.absent('batchkv_server_record + batchkv_server_refusals_total{reason=~"ruled_out|none"} + up') == [
        "batchkv_server_record",
        'batchkv_server_refusals_total{reason="none"}',
    ]
    until(lambda: all(rule["health"] != "unknown" for rule in prometheus.rules()), "the evaluation of all rules")
    rules = prometheus.rules()
    assert [rule["health"] for rule in rules] == ["ok"] * len(CASES)
    assert [selector for rule in rules for selector in prometheus.absent(rule["query"])] == []
    # Without their limits, the rules that join two exporters find this machine.
    for rule in rules:
        if "node_" in rule["query"]:
            assert prometheus.finds(re.sub(r"[<>] 0\.\d+", ">= 0", rule["query"])), rule["name"]


def test_every_query_of_the_dashboard_has_a_result(prometheus: Prometheus) -> None:
    text = DASHBOARD.read_text()
    for variable, value in {"$job": "batchkv", "$instance": ".*", "$__rate_interval": "1h"}.items():
        text = text.replace(variable, value)
    dashboard = json.loads(text)
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]).groups()
            assert prometheus.get(f"label/{label}/values", **{"match[]": selector})
    assert queries and [query for query in queries if not prometheus.finds(query)] == []


def test_a_server_that_fills_up_raises_its_alarms(prometheus: Prometheus) -> None:
    alarms = [f'ALERTS{{alertname="Batchkv{name}"}}' for name in ("MemoryFull", "PutsRefused")]
    assert not any(map(prometheus.finds, alarms))
    # Keys and values alone would fit, so the client tries to load them.
    load = ("--records", 60_000, "--secs", 1, "--warmup-secs", 0, "--tasks", 1, "--batch-size", 1024)
    command = [str(word) for word in (PROGRAMS / "batchkv-client", *prometheus.client_flags, *load)]

    def fill() -> bool:
        done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
        assert done.returncode != 0 and "memory" in done.stdout + done.stderr, done.stdout + done.stderr
        return all(map(prometheus.finds, alarms))

    until(fill, "both alarms")
