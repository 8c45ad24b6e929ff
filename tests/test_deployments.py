"""Where the real programs run and which partitions they own: placement, --colocate and --testbed."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from support import BY_COUNT, CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, Launcher, programs_absent, run

from bench.launcher.command_line.arguments import parse
from bench.launcher.machines.preflight import local_ports
from bench.launcher.machines.testbeds import M510
from bench.launcher.result_files import calibration, projection

pytestmark = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)
needs_root = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("tc"), reason="needs root and iproute2")

SMALL = ("--no-plots", "--secs", "1", "--warmup-secs", "0", "--records", "1000", "--batch-size", "256")
LOCAL = ("--local", "--tasks", "2", *SMALL, *BY_COUNT)


def summary_of(launcher: Launcher, *words: str) -> tuple[dict, str]:
    done = launcher.run(*words)
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads((launcher.latest / "summary.json").read_text()), done.stdout


def hottest(summary: dict) -> float:
    """The expected load of the hottest server over the mean, under the map that the client got."""
    return max(server["expected_share"] for server in summary["per_server"]) * len(summary["per_server"])


def rules(summary: dict) -> set[str]:
    return {finding["rule"] for finding in summary["findings"]}


def test_partitions_are_dealt_by_load_unless_a_flag_asks_for_p_mod_n(real: Launcher) -> None:
    dealt, said = summary_of(real, "4", "1", *LOCAL)
    assert hottest(dealt) < 1.01 and dealt["deployment"]["placement"] == "load"
    assert "partitions dealt by load; the servers have 2" in said
    modulo, said = summary_of(real, "4", "1", *LOCAL, "--placement", "modulo")
    assert hottest(modulo) > 1.2 and "partitions by p mod N" in said


@pytest.mark.full
def test_the_users_partitions_and_assignment_count(real: Launcher) -> None:
    summary, said = summary_of(real, "2", "1", *LOCAL, "--partitions", "8", "--dedup-answers")
    assert "8 partitions dealt by bytes" in said
    summary, _ = summary_of(real, "2", "1", *LOCAL, "--assignment", "0,1,1,1")
    assert [server["partitions_share"] for server in summary["per_server"]] == [0.25, 0.75]


@pytest.mark.parametrize(
    ("flags", "named"),
    [
        (("--assignment", "0,1,0"), "name one for each partition"),
        (("--assignment", "0,2"), "allowed are 0 to 1"),
        (("--placement", "hash"), "allowed: load, modulo"),
        (("--testbed", "m400"), "allowed: m510"),
        (("--testbed", "m510", "--clients", "7"), "there are 8 node(s)"),
    ],
)
def test_a_wrong_deployment_starts_nothing(real: Launcher, flags: tuple[str, ...], named: str) -> None:
    done = real.run("2", *LOCAL, *flags)
    assert (done.returncode, real.logs.exists()) == (2, False) and named in done.stderr, done.stderr


def test_a_client_refuses_servers_with_different_assignments() -> None:
    hosts = [f"127.0.0.1:{port}" for port in local_ports(2)]
    flags = [("--listen", host, "--servers", "2", "--server-index", str(index)) for index, host in enumerate(hosts)]
    commands = [[PROGRAMS / "batchkv-server", *own, "--assignment", owners] for own, owners in zip(flags, ("0,1", "1,0"))]
    servers = [subprocess.Popen(command, stdout=subprocess.PIPE, text=True) for command in commands]
    try:
        assert all(server.stdout.readline().startswith("ready ") for server in servers)
        assert "same --servers, --partitions and --assignment" in run("batchkv-client", "--hosts", ",".join(hosts), code=2)
    finally:
        for server in servers:
            server.terminate()
            server.communicate(timeout=RUN_SECS_MAX)


@pytest.mark.full
@pytest.mark.parametrize(("first", "kept"), [("load", "stored"), ("modulo", "modulo")])
def test_a_later_run_and_a_backup_keep_the_assignment(real: Launcher, tmp_path: Path, first: str, kept: str) -> None:
    data, copy = tmp_path / "data", tmp_path / "copy"
    summary_of(real, "3", "1", *LOCAL, "--data-dir", str(data), "--placement", first)
    for node in data.iterdir():
        run("batchkv-admin", "backup", node, copy / node.name)
    # Another skew would be dealt differently, and the records would then be missing.
    summary, _ = summary_of(real, "3", "1", *LOCAL, "--data-dir", str(copy), "--no-load", "--theta", "0.3")
    assert (summary["deployment"]["placement"], summary["hit_rate"]) == (kept, 1.0)


@pytest.mark.full
def test_colocation_is_named_and_is_no_finding(real: Launcher) -> None:
    summary, said = summary_of(real, "--colocate", "2", "--local", "--tasks", "2", *SMALL, "--secs", "2")
    assert "colocated" in said and not rules(summary) & {"shared-machine", "not-checked"}
    assert sorted((node["name"], node["role"]) for node in summary["nodes"]) == [
        (name, role) for name in ("node0", "node1") for role in ("client", "server")
    ]
    assert summary["flags"]["threads"] == str(min(2, max(1, len(os.sched_getaffinity(0)) // 4)))


def namespace_of(launcher: Launcher) -> str:
    """The part of the names of a running testbed's namespaces and devices that no other run has."""
    name = subprocess.check_output(["ip", "netns", "identify", str(launcher.processes()[0])], text=True)
    return name.split("-")[1]


@pytest.mark.full
@needs_root
def test_the_testbed_limits_its_links_and_reports_their_use(real: Launcher) -> None:
    events = ("--event", "1s slow 0 1000000 and 2s heal")
    summary, said = summary_of(real, "2", "2", "--testbed", "m510", *SMALL, "--secs", "4", *events)
    assert [event["took"] for event in summary["events"]] == [True, True]
    assert "only the links of m510 are emulated" in said and "node3 " in said.partition("\nlinks ")[2].splitlines()[0]
    assert not rules(summary) & {"shared-machine", "link-full"}
    # However fast this machine is, two links carry no more.
    assert 0 < summary["bytes_received"] * 8 / summary["measured_secs"] < 2 * 50e6


@pytest.mark.full
@needs_root
def test_a_rehearsal_on_idle_links_has_no_projection(real: Launcher) -> None:
    summary, said = summary_of(real, "1", "1", "--testbed", "m510", "--colocate", *SMALL)
    assert summary["projection"]["ops_per_sec"] is None
    assert "\nprojection  none: no link limited the run\n" in said


@pytest.mark.full
@needs_root
def test_the_use_of_a_shaped_link_is_measured_against_its_qdisc(real: Launcher) -> None:
    summary, _ = summary_of(real, "1", "1", "--testbed", "m510", *SMALL, "--secs", "4")
    assert len(summary["nodes"]) == 2
    for usage in (node["usage"] for node in summary["nodes"]):
        bits_per_sec = 8 * max(usage["link_sent_bytes"], usage["link_received_bytes"]) / usage["secs"]
        assert usage["link_use"] >= 0.5 * bits_per_sec / 50e6 > 0


@pytest.mark.full
@needs_root
def test_a_virtual_link_without_a_qdisc_has_no_speed(real: Launcher) -> None:
    summary, _ = summary_of(real, "--isolate", *SMALL, "--secs", "3")
    assert [node["usage"]["link_use"] for node in summary["nodes"]] == [0, 0]


@pytest.mark.full
def test_a_calibration_repeats_the_job_of_a_run(real: Launcher) -> None:
    job = "--records 2000 --tasks 2 --batch-size 64 --workload A --operations 1000"
    words = ["2", "2", "--colocate", "--tls", "--server-args", "--engine dashmap", "--client-args", job]
    run, _ = summary_of(real, *words)
    again = calibration.calibrate(parse(words), run, real.programs, real.latest.resolve())
    assert again["workload"] == run["workload"] and again["per_server"][1]["settings"]["engine"] == "dashmap"
    assert sorted(node["name"] for node in again["nodes"]) == ["node0", "node0", "node1", "node1"]
    threads = {"client": 8, "server": 8}
    assert projection.project(run | {"ops_per_sec": 1}, again, M510, threads).ops_per_sec == 200
    assert projection.project(run | {"ops_per_sec": 1e9}, again, M510, threads).ops_per_sec is None


@pytest.mark.full
@needs_root
@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGHUP])
def test_an_interrupted_testbed_leaves_nothing(real: Launcher, how: signal.Signals) -> None:
    with real.running("--colocate", "2", "--testbed", "m510", *SMALL, "--secs", "600", until="measuring") as process:
        token = namespace_of(real)
        process.send_signal(how)
        process.wait(RUN_SECS_MAX)
    left = subprocess.check_output("ip netns; ip link; tc qdisc", shell=True, text=True)
    assert token not in left and real.processes() == []


@pytest.mark.full
def test_the_testbed_names_what_it_needs(real: Launcher) -> None:
    as_user = ["unshare", "--map-user=1000"] if os.geteuid() == 0 else []
    done = subprocess.run([*as_user, *real.command("--testbed", "m510")], capture_output=True, text=True, cwd=CHECKOUT, check=False)
    assert (done.returncode, done.stderr) == (2, "run-cluster.sh: --testbed makes network namespaces, which needs root: start it with sudo\n")
