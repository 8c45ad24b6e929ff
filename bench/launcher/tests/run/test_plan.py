"""From nodes and addresses to commands: the core of the launcher."""

from __future__ import annotations

import shlex
from dataclasses import replace
from pathlib import Path

import pytest

from bench.launcher.command_line.arguments import parse
from bench.launcher.command_line.flags import assign
from bench.launcher.deployments.cluster import joining_args
from bench.launcher.deployments.kinds import choose
from bench.launcher.machines.nodes import Host, Node
from bench.launcher.machines.site import Site, endpoint
from bench.launcher.run.plan import make_plan, server_ports


def site(index: int, role: str, address: str) -> Site:
    node = Node(index, role, Host(f"node{index}"))
    return Site(node, address, f"/tmp/run-node{index}/results", f"/shared/batchkv-{role}")


def test_one_of_each() -> None:
    sites = [site(0, "server", "10.10.1.1"), site(1, "client", "10.10.1.2")]
    plan = make_plan(choose(parse(["--client-args", "--secs 5"])), sites, [8080], 20001)
    assert [" ".join(program.command) for program in plan.servers] == [
        "/shared/batchkv-server --listen 10.10.1.1:8080 --server-index 0 --servers 1 "
        "--stats-file /tmp/run-node0/results/server-node0.csv "
        "--resources-file /tmp/run-node0/results/resources-node0.csv"
    ]
    assert [" ".join(program.command) for program in plan.clients] == [
        "/shared/batchkv-client --secs 5 --hosts 10.10.1.1:8080 --client 0/1 "
        "--output /tmp/run-node1/results/client-node1"
    ]


def test_programs_get_the_files_of_a_run_with_tls() -> None:
    sites = [site(0, "server", "10.10.1.1"), site(1, "client", "10.10.1.2")]
    plan = make_plan(choose(parse(["--tls"])), [replace(each, access="/keys") for each in sites], [8080], 20001)
    assert " ".join(plan.servers[0].command).endswith(
        "--tls-cert /keys/run.pem --tls-key /keys/run.key --tls-ca /keys/ca.pem --auth-file /keys/users "
        "--stats-file /tmp/run-node0/results/server-node0.csv "
        "--resources-file /tmp/run-node0/results/resources-node0.csv"
    )
    assert " ".join(plan.clients[0].command).endswith(
        "--tls-ca /keys/ca.pem --tls-cert /keys/run.pem --tls-key /keys/run.key --token-file /keys/token"
    )


def test_several_of_each_know_of_each_other() -> None:
    sites = [site(i, "server" if i < 2 else "client", f"10.10.1.{i + 1}") for i in range(5)]
    config = parse(["2", "3", "--engine dashmap", "-theta 0.5"])
    plan = make_plan(choose(config), sites, [8080, 8080], 20001)
    assert [program.node.index for program in plan.servers + plan.clients] == [0, 1, 2, 3, 4]
    assert plan.servers[1].command[1:9] == (
        "--engine", "dashmap", "--listen", "10.10.1.2:8080",
        "--server-index", "1", "--servers", "2",
    )  # fmt: skip
    for index, program in enumerate(plan.clients):
        assert program.command[1:-2] == (
            "-theta", "0.5", "--hosts", "10.10.1.1:8080,10.10.1.2:8080",
            "--client", f"{index}/3", "--barrier", "10.10.1.3:20001",
        )  # fmt: skip
        assert program.command[-1].endswith(f"/client-node{2 + index}")


def test_each_server_has_a_data_directory_of_its_own() -> None:
    sites = [site(i, "server" if i < 2 else "client", "127.0.0.1") for i in range(3)]
    for words in ("--data-dir /data --sync none", "-data-dir=/data --sync none"):
        config = parse(["--replicas", "2", "--server-args", words])
        plan = make_plan(choose(config), sites, [8080, 8081], 20001)
        again = choose(config).server(sites, plan.hosts, 0, 1)
        flag, equals, _ = words.partition("/")
        for program, place in ((plan.servers[0], 0), (plan.servers[1], 1), (again, 0)):
            assert f"{flag}{equals}data/node{place} --sync none" in " ".join(program.command)


def test_a_cluster_is_founded_by_its_first_server_and_joined_by_the_others() -> None:
    sites = [site(i, "server" if i < 3 else "client", f"10.10.1.{i + 1}") for i in range(4)]
    config = parse(["--replicas", "2", "--server-args", "--partitions 64 --reads lease"])
    plan = make_plan(choose(config), sites, [8080, 8080, 8080], 20001)
    commands = [" ".join(program.command[1:-4]) for program in plan.servers]
    assert commands == [
        "--partitions 64 --reads lease --cluster --bootstrap --replicas 2 --listen 10.10.1.1:8080",
        "--reads lease --cluster --join 10.10.1.1:8080 --listen 10.10.1.2:8080",
        "--reads lease --cluster --join 10.10.1.1:8080 --listen 10.10.1.3:8080",
    ]
    assert plan.hosts == ("10.10.1.1:8080", "10.10.1.2:8080", "10.10.1.3:8080")
    assert plan.clients[0].command[1:3] == ("--hosts", ",".join(plan.hosts))


def test_an_added_server_joins_live_members_and_clients_do_not_wait() -> None:
    sites = [site(i, "server" if i < 3 else "client", f"10.10.1.{i + 1}") for i in range(4)]
    config = parse(["--replicas", "2", "--event", "1s add"])
    plan = make_plan(choose(config), sites, [8080, 8080, 8080], 20001)
    added = " ".join(plan.servers[2].command[1:-4])
    assert (plan.founders, len(plan.servers)) == (2, 3)
    assert added == "--cluster --join 10.10.1.1:8080,10.10.1.2:8080 --listen 10.10.1.3:8080"
    assert plan.clients[0].command[1:3] == ("--hosts", "10.10.1.1:8080,10.10.1.2:8080")


@pytest.mark.parametrize("spelled", ["--partitions=4", "-partitions 4", "--partitions 4"])
def test_joining_servers_get_no_bootstrap_flags(spelled: str) -> None:
    args = (*spelled.split(), "--threads", "2")
    assert joining_args(args, ["a:1", "b:2"]) == (
        "--threads", "2", "--cluster", "--join", "a:1,b:2",
    )  # fmt: skip


def test_the_only_server_of_a_cluster_comes_back_as_itself() -> None:
    assert joining_args(("--partitions", "4", "--threads", "2"), []) == ("--threads", "2", "--cluster")


def test_a_flag_goes_to_the_program_that_takes_it() -> None:
    client, server = {"--secs", "--threads", "--reads=any"}, {"--threads", "--reads=lease"}
    words = ["--secs", "1", "--threads", "2", "--reads=lease", "--neither"]
    assigned = assign(
        parse([*words, "--client-args", "--ours", "--server-args", "--theirs"]),
        lambda flags: flags[0] in client,
        lambda flags: flags[0] in server,
    )
    assert assigned.client_args == ("--ours", "--secs", "1", "--threads", "2", "--neither")
    assert assigned.server_args == ("--theirs", "--reads=lease")
    assert assigned.passed_on == ()


def test_flags_that_servers_take_beside_each_other_are_theirs() -> None:
    words = ["--engine=lsm", "--secs=1", "--data-dir=d"]
    assigned = assign(
        parse(words),
        lambda flags: flags == ("--secs=1",),
        lambda flags: "--data-dir=d" in flags,
    )
    assert assigned.client_args == ("--secs=1",)
    assert assigned.server_args == ("--engine=lsm", "--data-dir=d")


def test_flags_of_a_cache_reach_their_programs_and_events_add_no_audit() -> None:
    of_client, of_server = ("--cache", "--rate=5", "--linger=1"), ("--when-full=evict", "--max-memory=1G")
    assigned = assign(
        parse([*of_client, *of_server, "--replicas=3", "--event=1s kill leader"]),
        lambda flags: flags in [("--cache",), ("--rate=5",)],
        lambda flags: "--max-memory=1G" in flags and set(flags) <= set(of_server),
    )
    assert (assigned.client_args, assigned.server_args) == (of_client, of_server)


def test_shared_client_flags_go_to_all_clients() -> None:
    asked = []
    assigned = assign(
        parse(["--rate", "5", "--linger", "1"]),
        lambda flags: asked.append(flags) is None,
        lambda _: False,
    )
    assert asked == [("--rate", "5", "--linger", "1")]
    assert assigned.client_args == asked[0]


def test_ports_count_up_where_servers_share_an_address() -> None:
    assert server_ports(["a", "b"], None) == [8080, 8080]
    assert server_ports(["a", "b", "a"], 9000) == [9000, 9000, 9001]


def test_endpoints() -> None:
    assert endpoint("10.0.0.1", 1) == "10.0.0.1:1"
    assert endpoint("fd00::1", 1) == "[fd00::1]:1"


# Each command line after a $, and then the commands of its nodes.
COMMANDS = (Path(__file__).parents[1] / "data/commands.txt").read_text().removeprefix("$ ").split("\n$ ")


@pytest.mark.parametrize("block", COMMANDS, ids=lambda block: block.partition("\n")[0])
def test_each_node_gets_its_command(block: str) -> None:
    line, *expected = block.splitlines()
    deployment = choose(parse(shlex.split(line)))
    nodes = deployment.roles([])
    facts = {
        "access": "/tls" * deployment.config.tls,
        "threads": 2,
        "boot_id": 7,
        "store_directory": "/store",
        "peer_port": 9,
        "memory_mib": 4096,
        "open_files": 20000,
    }
    sites = [Site(node, f"10.0.0.{node.machine}", "/out", node.role, **facts) for node in nodes]
    plan = make_plan(deployment, sites, [8 for node in nodes if node.role == "server"], 3)
    restarted = [deployment.server(sites, plan.hosts, 0, 1)] if deployment.config.events else []
    programs = (*plan.servers, *plan.sentinels, *plan.clients, *restarted)
    assert [shlex.join(program.command).replace("\n", "; ") for program in programs] == expected
