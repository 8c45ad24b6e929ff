"""The launcher finds the nodes of an experiment in the texts that Emulab prints, and says which it leaves out."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from cloudlab import emulab
from cloudlab.emulab import Topology

from bench.launcher.common.errors import LaunchError
from bench.launcher.machines import cloudlab
from bench.launcher.machines.nodes import Host

KEY = "-----BEGIN RSA PRIVATE KEY-----\nsecret\n-----END RSA PRIVATE KEY-----\n"
EIGHT = Topology.numbered(8)
CAT = shutil.which("cat")
SLEEP = shutil.which("sleep")

each_program = pytest.mark.parametrize("asked", ["geni-get", "tmcc"])


class Programs:
    """The two programs of CloudLab, as the only ones on PATH."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def install(self, name: str, output: str, then: str = "exit 0") -> None:
        (self.directory / f"{name}.out").write_text(output, encoding="utf-8")
        program = self.directory / name
        program.write_text(f'#!/bin/sh\necho "{name} $*" >>"${{0%/*}}/calls"\n{CAT} "$0.out"\n{then}\n')
        program.chmod(0o755)

    def describe(self, topology: Topology, asked: str = "geni-get") -> None:
        """geni-get fails unless it is the one that is `asked`."""
        self.install("geni-get", f"{emulab.manifest(topology)}\n" if asked == "geni-get" else emulab.SERVER_ERROR)
        self.install("tmcc", emulab.tmcc_hostnames(topology, topology.nodes[0]))

    def discover(self) -> tuple[Host, ...]:
        return cloudlab.discover(self.directory / "tmcc")

    def names(self) -> list[str]:
        return [host.name for host in self.discover()]

    def calls(self) -> list[str]:
        return (self.directory / "calls").read_text().splitlines()


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Programs]:
    monkeypatch.setattr(cloudlab.socket, "gethostname", lambda: emulab.host_name("node0"))
    os.environ["PATH"] = str(tmp_path)
    yield Programs(tmp_path)
    cloudlab.discover.cache_clear()


def test_a_machine_without_the_programs_is_no_node(programs: Programs) -> None:
    assert programs.discover() == ()


@each_program
@pytest.mark.parametrize("lan", ["lan", "link-1", "0"])
@pytest.mark.parametrize("form", ["node{}", "node-{}"])
def test_nodes_are_in_the_order_of_their_numbers(programs: Programs, capsys: pytest.CaptureFixture, asked: str, lan: str, form: str) -> None:
    # The manifest of so many nodes is longer than the limit of `geni-get -a`.
    names = [form.format(number) for number in range(1, 101)]
    programs.describe(Topology.on_one_lan(*sorted(names), lan=lan), asked)
    assert programs.discover() == tuple(map(Host, names))
    assert capsys.readouterr() == ("", "")


def test_only_the_manifest_is_asked_for(programs: Programs) -> None:
    programs.describe(EIGHT)
    assert programs.names() == list(EIGHT.nodes) and programs.calls() == ["geni-get manifest"]


@pytest.mark.parametrize(
    ("output", "then", "cause"),
    [
        (emulab.SERVER_ERROR, "exit 0", "internal error handling request"),
        ("\n", "exit 0", "not XML"),
        (emulab.manifest(EIGHT)[:1000], "exit 0", "not XML"),
        ("<rspec/>\n", "exit 0", "has no node"),
        (emulab.geni_answers(EIGHT, "node0", "", KEY)["all"], "exit 0", "not XML"),
        (KEY, "exit 1", "exit code 1"),
        ("", "printf 'Traceback\\nOSError: refused\\n' >&2; exit 1", "failed: OSError: refused"),
        ("", "printf '\\377'", "not XML"),
    ],
    ids=["server-error", "no-manifest", "cut-off", "no-nodes", "all", "key", "traceback", "no-text"],
)
def test_tmcc_follows_any_failure_of_geni_get(programs: Programs, output: str, then: str, cause: str) -> None:
    programs.install("geni-get", output, then)
    programs.install("tmcc", "", "echo 'no server' >&2; exit 1")
    with pytest.raises(LaunchError, match=f"(?s){cause}.*hostnames` failed: no server.*--local") as error:
        programs.discover()
    assert "KEY" not in str(error.value) and "secret" not in str(error.value)
    programs.install("tmcc", emulab.tmcc_hostnames(EIGHT, "node0"))
    assert programs.names() == list(EIGHT.nodes)


def test_a_study_waits_only_once_for_a_silent_geni_get(programs: Programs, monkeypatch: pytest.MonkeyPatch) -> None:
    programs.describe(EIGHT)
    programs.install("geni-get", "", f"exec {SLEEP} 600")
    run = cloudlab.subprocess.run
    # Only the silent program gets a short limit, so that a busy machine cannot fail the other.
    monkeypatch.setattr(cloudlab.subprocess, "run", lambda words, **rest: run(words, **rest | ({"timeout": 0.1} if "manifest" in words else {})))
    assert programs.names() == programs.names() == list(EIGHT.nodes)
    assert programs.calls().count("tmcc hostnames") == 1


@pytest.mark.parametrize("name", ["node", "node0", "host"])
def test_a_single_node_is_this_machine(programs: Programs, capsys: pytest.CaptureFixture, name: str) -> None:
    programs.describe(Topology.on_one_lan(name))
    assert programs.discover() == () and capsys.readouterr() == ("", "")


@each_program
@pytest.mark.parametrize(
    ("used", "others"), [(("node0", "node2"), ("node1-a", "nfs", "node")), (("node1",), ("server0", "server1"))], ids=["two", "one"]
)
def test_each_node_that_is_left_out_is_named_once(
    programs: Programs, capsys: pytest.CaptureFixture, asked: str, used: tuple[str, ...], others: tuple[str, ...]
) -> None:
    programs.describe(Topology.on_one_lan(*others, *used), asked)
    assert programs.names() == programs.names() == list(used if len(used) > 1 else ())
    said = capsys.readouterr()
    assert sorted(said.err.removeprefix("left out ").partition(":")[0].split(", ")) == sorted(others)
    assert (said.out, said.err.count("left out"), "this machine" in said.err) == ("", 1, len(used) == 1)


def test_a_node_without_a_lan_is_left_out(programs: Programs, capsys: pytest.CaptureFixture) -> None:
    programs.describe(Topology(("node0", "node1", "node2"), {"lan": ("node0", "node2")}))
    assert programs.names() == ["node0", "node2"] and "left out node1:" in capsys.readouterr().err


def test_a_login_on_a_node_without_a_lan_is_told_where_to_log_in(programs: Programs) -> None:
    programs.describe(Topology(("node0", "node1", "node2"), {"lan": ("node1", "node2")}))
    with pytest.raises(LaunchError, match=r"this node, node0, is on no LAN.*Log in to node1"):
        programs.discover()


@each_program
def test_a_node_whose_first_link_leads_to_a_dataset_uses_the_lan(programs: Programs, asked: str) -> None:
    programs.describe(Topology(("node0", "node1", "data"), {"a": ("node0", "data"), "lan": ("node0", "node1")}, ("data",)), asked)
    assert programs.discover() == (Host("node0", data_address="10.10.2.1"), Host("node1"))


def test_a_dataset_is_no_node_and_its_link_no_lan(programs: Programs) -> None:
    programs.describe(Topology(("node", "data"), {"storage": ("node", "data")}, datasets=("data",)))
    assert programs.discover() == ()
    cloudlab.discover.cache_clear()
    programs.describe(Topology(("node0", "node1", "a", "b"), {"x": ("node0", "a"), "y": ("node1", "b")}, datasets=("a", "b")))
    with pytest.raises(LaunchError, match="no LAN between its nodes node0, node1,"):
        programs.discover()


@each_program
def test_an_experiment_without_a_lan_is_told_so(programs: Programs, asked: str) -> None:
    programs.describe(Topology(("node0", "node1"), {}), asked)
    with pytest.raises(LaunchError, match=r"(?s)(no|without a) LAN.*--local"):
        programs.discover()


@each_program
def test_other_names_need_a_hosts_file(programs: Programs, asked: str) -> None:
    programs.describe(Topology.on_one_lan("vm0", "vm1"), asked)
    with pytest.raises(LaunchError, match=r"are called vm\d, vm\d.*--hosts-file"):
        programs.discover()


@each_program
@pytest.mark.parametrize(
    ("lans", "addresses"),
    [
        ({"pair": ("node0", "node1"), "wide": ("node0", "node1", "node2")}, ["10.10.2.1", "10.10.2.2", None]),
        ({"b": ("node0", "node1", "node2"), "a": ("node2", "node1", "node0")}, ["10.10.2.3", "10.10.2.2", "10.10.2.1"]),
    ],
    ids=["largest", "equal"],
)
def test_nodes_with_several_lans_choose_the_same(programs: Programs, asked: str, lans: dict, addresses: list) -> None:
    programs.describe(Topology(("node0", "node1", "node2"), lans), asked)
    assert [host.data_address for host in programs.discover()] == addresses
