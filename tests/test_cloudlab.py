"""From a new experiment to a report, on a stand-in for CloudLab: the profile, its set-up, and studies whose user logs out."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

import pytest
from cloudlab.experiment import HOME, REPOSITORY, SETUP, USER, Experiment, started, why_not
from documents import code_lines
from own_machine import until
from support import ANSWERS, CHECKOUT, NO_TIME_LIMIT, PROGRAMS, PROGRAMS_ABSENT, programs_absent

from bench.launcher.machines.nodes import manifest_nodes

GENI_PYTHON = CHECKOUT / ".cache/geni/bin/python"
TIMES = " ".join(NO_TIME_LIMIT)
FEW = f"--records 1000 {' '.join(ANSWERS)}"
SMALL = f"{FEW} --tasks 2 --batch-size 64"
SWEEP = f"./run-study.sh sweep theta=0.5 --repetitions 2 --pause 0 --no-report {TIMES} -- {SMALL}"
ANNOUNCED = "the runs take about .*\n"

pytestmark = pytest.mark.full


def profile(*words: str) -> subprocess.CompletedProcess[str]:
    if not GENI_PYTHON.exists():
        pytest.skip("geni-lib is missing: ./test.sh --install-system-packages")
    return subprocess.run([GENI_PYTHON, CHECKOUT / "profiles/profile.py", *words], capture_output=True, text=True, check=False)


@pytest.mark.parametrize(("words", "count"), [((), 8), (("--nodes", "12"), 12)])
def test_the_profile_asks_for_m510_on_one_lan(words: tuple[str, ...], count: int) -> None:
    done = profile(*words)
    assert done.returncode == 0, done.stderr
    rspec = ElementTree.fromstring(done.stdout)

    def values(path: str, name: str) -> list[str | None]:
        return [element.get(name) for element in rspec.iterfind(path, {"": "http://www.geni.net/resources/rspec/3"})]

    assert manifest_nodes(json.dumps([done.stdout])) == [f"node{index}" for index in range(count)]
    assert values("node/hardware_type", "name") == ["m510"] * count
    assert values("node/services/execute", "command") == [SETUP] * count
    assert values("node/interface/ip", "address") == [f"10.10.1.{index + 1}" for index in range(count)]
    assert values("link", "client_id") == ["lan"]
    assert values("link/interface_ref", "client_id") == values("node/interface", "client_id")
    assert "./run-study.sh course" in rspec.findtext(".//{*}instructions")


def test_the_profile_refuses_a_single_node() -> None:
    done = profile("--nodes", "1")
    assert done.returncode != 0 and "choose 2 to 254" in done.stderr


@pytest.fixture
def cloud() -> Iterator[Experiment]:
    if reason := PROGRAMS_ABSENT if programs_absent() else why_not():
        pytest.skip(reason)
    users = Path("/etc/passwd").read_text()
    with started(2, PROGRAMS) as running:
        yield running
    assert Path("/etc/passwd").read_text() == users


def verdicts(cloud: Experiment, study: str) -> list[str]:
    lines = cloud.nodes[0].run(f"cat {REPOSITORY}/studies/{study}/results.jsonl").splitlines()
    return [json.loads(line)["verdict"].replace("QUALIFIED", "VALID") for line in lines]


def await_no_process(cloud: Experiment) -> None:
    for node in cloud.nodes:
        until(lambda node=node: not node.succeeds(f"pgrep -u {USER}"), f"the end of the user's processes on {node.name}")


def test_the_set_up_keeps_the_users_keys_and_changes_nothing_at_later_boots(cloud: Experiment) -> None:
    node = cloud.nodes[0]
    node.run(f"cd {HOME}/.ssh; echo own >id_rsa; echo 'Host own' >config; truncate --size -1 authorized_keys")
    own_key = node.run(f"cat {HOME}/.ssh/authorized_keys")
    state = f"find {HOME} /etc/ssh /run/downloads -type f -exec sha256sum {{}} + | sort"
    cloud.run_profile()
    first = node.run(state)
    cloud.run_profile()
    assert node.run(state) == first
    assert node.run(f"cd {HOME}/.ssh; cat id_rsa config; head -1 authorized_keys") == f"own\nHost own\n{own_key}\n"
    assert "--default-toolchain 1." in node.run(f"cat {HOME}/.cargo/installer-flags")
    # CloudLab does this when a member of the project changes a key.
    for each in cloud.nodes:
        each.write(f"{HOME}/.ssh/authorized_keys", own_key)
    login = cloud.log_in(forwards_agent=False)
    assert "cargo 1." in login.run("ssh -n node1 ssh node0 cargo --version")
    login.log_out()

    key = node.run(f"cat {HOME}/.ssh/batchkv-experiment; rm /etc/geni/key")
    assert not node.succeeds(SETUP) and "To try again" in node.run("cat /local/setup.log")
    assert node.run(f"cat {HOME}/.ssh/batchkv-experiment") == key


def test_the_page_leads_from_the_profile_to_a_report_on_the_laptop(cloud: Experiment) -> None:
    section = (CHECKOUT / "docs/cloudlab.md").read_text().partition("\n## From a new experiment to a report\n")[2].partition("\n#")[0]
    ssh, cd, run, study, tail, copy = code_lines(section.replace("USER@HOST", f"{USER}@node0"))
    cloud.run_profile()
    login = cloud.log_in(forwards_agent=False)
    login.run(cd)
    assert "over ssh" in login.run(f"{run} {TIMES} {FEW} --no-plots")
    login.type(f"{study} batch-size=64 tasks=2 {TIMES} -- {FEW}")
    login.read_until(ANNOUNCED)
    login.disconnect()
    await_no_process(cloud)
    assert verdicts(cloud, "course") == ["VALID"] * 12
    assert "report: " in cloud.laptop.run(f"{ssh} {tail}")
    assert "<html" in cloud.laptop.run(f"cd; {copy}; cat course/report.html")


@pytest.mark.parametrize(
    ("line", "result"),
    [
        (SWEEP, "sweep/runs/1/latest/summary.json"),
        # tcsh's nohup leaves the output on the terminal.
        (f"nohup ./run-study.sh compare '--theta 0' '--theta 0.5' --rounds 2 -- {TIMES} {SMALL} &", "compare/report.html"),
        (f"./run-study.sh stores batchkv --rounds 1 --no-trials --hosts-file nodes -- {TIMES} {SMALL} &", "stores/report.html"),
        (f"./run-study.sh knee --p99 100s --repetitions 1 -- {TIMES} {SMALL}", "knee/report.html"),
    ],
    ids=["sweep", "compare", "stores", "knee"],
)
def test_a_study_outlives_the_terminal_and_the_forwarded_agent(cloud: Experiment, line: str, result: str) -> None:
    node = cloud.nodes[0]
    cloud.prepare_by_hand()
    node.write(f"{REPOSITORY}/nodes", "node0\nnode1\n")
    node.run("touch /run/hold-build")
    login = cloud.log_in(forwards_agent=True)
    login.type(line)
    login.read_until("Compiling batchkv")
    if line.endswith("&"):
        login.log_out()
    else:
        login.disconnect()
    until(lambda: not node.succeeds("ls /tmp/ssh-*/agent.*"), "the end of the forwarded agent")
    node.run("rm /run/hold-build")
    await_no_process(cloud)
    node.run(f"ls {REPOSITORY}/studies/{result}")
    assert not node.succeeds(f"grep -r --include=summary.json '\"verdict\": \"INVALID\"' {REPOSITORY}/studies")
    if "knee" in line:
        assert "over ssh" in node.run(f"cat {REPOSITORY}/studies/knee/1/output.log")
    if line == SWEEP:
        assert verdicts(cloud, "sweep") == ["VALID", "VALID"]
    assert "batchkv" not in node.run("ls /tmp")


def test_a_hangup_ends_none_of_a_studys_ssh_commands(cloud: Experiment) -> None:
    cloud.prepare_by_hand()
    login = cloud.log_in(forwards_agent=True)
    # The first check of node1 waits here, while its ssh is in the terminal's foreground.
    wait = "touch /tmp/waiting; while [ -e /tmp/waiting ]; do sleep 0.05; done"
    cloud.nodes[1].run("install /dev/stdin /usr/local/bin/uname", f'#!/bin/sh\n{wait}\nexec /bin/uname "$@"\n'.encode())
    login.type(SWEEP.replace("--repetitions 2", "--repetitions 1"))
    until(lambda: cloud.nodes[1].succeeds("ls /tmp/waiting"), "the check of node1")
    terminal = cloud.nodes[0].run("pgrep -t pts/0 tcsh").strip()
    login.disconnect()
    until(lambda: not cloud.nodes[0].succeeds(f"ls /proc/{terminal}"), "the end of the login shell")
    cloud.nodes[1].run("rm /usr/local/bin/uname /tmp/waiting")
    await_no_process(cloud)
    assert verdicts(cloud, "sweep") == ["VALID"]


def test_sudo_is_named_if_it_hides_the_users_keys(cloud: Experiment) -> None:
    cloud.run_profile()
    login = cloud.log_in(forwards_agent=False)
    said = login.run("sudo ./run-cluster.sh", code=1)
    assert "without sudo" in said and "ssh -A" not in said, said
    login.log_out()


def test_a_login_without_an_agent_gets_one_cure(cloud: Experiment) -> None:
    cloud.prepare_by_hand()
    login = cloud.log_in(forwards_agent=False)
    for command in ("./run-cluster.sh", SWEEP):
        said = login.run(command, code=1)
        assert said.count("Permission denied") == said.count("ssh -A") == 1 and "The same happened on node1." in said, said
    login.log_out()
    assert verdicts(cloud, "sweep") == []


def test_a_lost_connection_stops_the_study_and_leaves_its_runs_pending(cloud: Experiment) -> None:
    cloud.prepare_by_hand()
    login = cloud.log_in(forwards_agent=True)
    endless = f"{SWEEP} --operations 1e15"
    login.type(endless)
    until(lambda: cloud.nodes[0].succeeds(f"grep measuring {REPOSITORY}/studies/sweep/runs/0/launcher.log"), "the first run")
    # The node has a process namespace of its own, so this is the study's connection.
    cloud.nodes[1].run(f"kill $(pgrep -u {USER} sshd)")
    said = login.read_until("0 of 2 runs are kept")
    assert "node1 (client on node1) lost its connection" in said and verdicts(cloud, "sweep") == []

    login.type(endless)
    assert "2 of 2 runs to do" in login.read_until("Finished")
    # Even a killed study leaves no connection open.
    cloud.nodes[0].run(f"kill -KILL $(pgrep -u {USER} python3)")
    login.disconnect()
    await_no_process(cloud)


def test_the_stand_in_is_isolated(cloud: Experiment) -> None:
    assert [len(machine.run("ip route").splitlines()) for machine in (cloud.laptop, *cloud.nodes)] == [1, 1, 1]
    assert len({node.run("cat /proc/sys/kernel/random/boot_id") for node in cloud.nodes}) == 2
    for directory in ("/etc", "/tmp", HOME):
        path = f"{directory}/batchkv-{os.getpid()}"
        cloud.nodes[0].write(path, "")
        assert not os.path.exists(path) and not cloud.nodes[1].succeeds(f"ls {path}")
