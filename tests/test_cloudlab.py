"""From a new experiment to a report, on a stand-in for CloudLab: the profile, the page's steps, reboots and logouts."""

from __future__ import annotations

import csv
import json
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from xml.etree import ElementTree

import pytest
from cloudlab.emulab import REPOSITORY, SERVER_ERROR, USER, Topology
from cloudlab.experiment import SETUP, URL, Experiment, Settings, started, why_not
from cloudlab.image import ABSENT_PACKAGES, HOME, STATE
from cloudlab.login import Login
from documents import code_lines, readme_runs
from own_machine import until
from support import ANSWERS, CHECKOUT, NO_TIME_LIMIT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent

from bench.launcher.machines.cloudlab import parse_manifest

GENI_PYTHON = CHECKOUT / ".cache/geni/bin/python"
TIMES = " ".join(NO_TIME_LIMIT)
FEW = f"--records 1000 {' '.join(ANSWERS)}"
SMALL = f"{FEW} --tasks 2 --batch-size 64"
SWEEP = f"./run-study.sh sweep theta=0.5 --repetitions 2 --pause 0 --no-report {TIMES} -- {SMALL}"
# The clone of a user without our profile.
CLONE = f"/mnt/nfs/{USER}/batchkv"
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

    assert list(parse_manifest(done.stdout)) == [f"node{index}" for index in range(count)]
    assert {name.rpartition("/")[2] for name in values("node/sliver_type/disk_image", "name")} == {"UBUNTU24-64-STD"}
    assert values("node/hardware_type", "name") == ["m510"] * count
    assert values("node/services/execute", "command") == [SETUP] * count
    assert values("node/interface/ip", "address") == [f"10.10.1.{index + 1}" for index in range(count)]
    assert values("link", "client_id") == ["lan"]
    assert values("link/interface_ref", "client_id") == values("node/interface", "client_id")
    assert "./run-study.sh course" in rspec.findtext(".//{*}instructions")


def test_the_profile_refuses_a_single_node() -> None:
    done = profile("--nodes", "1")
    assert done.returncode != 0 and "choose 2 to 254" in done.stderr


Start = Callable[..., Experiment]


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts an experiment that ends with the test."""
    if reason := PROGRAMS_ABSENT if programs_absent() else why_not():
        pytest.skip(reason)
    users = Path("/etc/passwd").read_text()
    with ExitStack() as stack:
        yield lambda topology, **settings: stack.enter_context(started(Settings(topology, PROGRAMS, **settings)))
    assert Path("/etc/passwd").read_text() == users


@pytest.fixture
def ours(start: Start) -> Experiment:
    """Two nodes of our profile."""
    return start(Topology.numbered(2, "lan"), has_profile=True, shell="tcsh")


@pytest.fixture
def cloud(start: Start) -> Experiment:
    """Two nodes of small-lan, with the tools and the clone that the user has added."""
    return prepared(start(Topology.numbered(2), shell="tcsh"))


def steps(heading: str, cloud: Experiment, clone: str) -> list[str]:
    """The commands of a section of the page, with the values of this experiment."""
    section = (CHECKOUT / "docs/cloudlab.md").read_text().partition(f"# {heading}\n")[2].partition("\n#")[0]
    values = {"USER@HOST": cloud.login_address, "URL": URL, "DIR": clone}
    return [re.sub(r"\b(USER@HOST|URL|DIR)\b", lambda word: values[word[0]], line) for line in code_lines(section)]


def prepared(cloud: Experiment) -> Experiment:
    """Follows the page's steps for small-lan."""
    ssh, *commands = steps("With the profile small-lan", cloud, CLONE)
    assert ssh == f"ssh -A {cloud.login_address}"
    login = cloud.log_in(forwards_agent=True)
    for command in commands:
        login.run(command)
    login.log_out()
    return cloud


def log_in(cloud: Experiment, forwards_agent: bool) -> Login:
    """A terminal on the first node, in the clone."""
    login = cloud.log_in(forwards_agent)
    login.run(f"cd {clone_of(cloud)}")
    return login


def clone_of(cloud: Experiment) -> str:
    return REPOSITORY if cloud.settings.has_profile else CLONE


def rows(cloud: Experiment, study: str) -> list[str]:
    return cloud.nodes[0].run(f"cat {clone_of(cloud)}/studies/{study}/results.jsonl").splitlines()


def verdicts(cloud: Experiment, study: str) -> list[str]:
    return [json.loads(line)["verdict"].replace("QUALIFIED", "VALID") for line in rows(cloud, study)]


def await_no_process(cloud: Experiment) -> None:
    for node in cloud.nodes:
        until(lambda node=node: not node.succeeds(f"pgrep -u {USER}"), f"the end of the user's processes on {node.name}")


def test_the_set_up_keeps_the_users_keys_and_changes_nothing_at_later_boots(ours: Experiment) -> None:
    node = ours.nodes[0]
    own_key = node.run(f"head -1 {HOME}/.ssh/authorized_keys").strip()
    node.run(f"cd {HOME}/.ssh; echo own >id_rsa; echo 'Host own' >config; printf %s '{own_key}' >authorized_keys")
    state = f"find {HOME} /etc/ssh {STATE}/downloads -type f -exec sha256sum {{}} + | sort"
    ours.reboot(node)
    first = node.run(state)
    ours.reboot(node)
    node.run(SETUP)
    assert node.run(state) == first
    assert node.run(f"cd {HOME}/.ssh; cat id_rsa config; head -1 authorized_keys") == f"own\nHost own\n{own_key}\n"
    assert "--default-toolchain 1." in node.run(f"cat {HOME}/.cargo/installer-flags")
    # CloudLab does this when a member of the project changes a key.
    for each in ours.nodes:
        each.write(f"{HOME}/.ssh/authorized_keys", own_key)
    login = log_in(ours, forwards_agent=False)
    assert "cargo 1." in login.run("ssh -n node1 ssh node0 cargo --version")
    # This step follows the check for clippy and rustfmt.
    login.type("./test.sh")
    assert "is missing" not in login.read_until("== install Python packages|is missing")
    login.disconnect()


@pytest.mark.parametrize("question", ["key", "user_urn"])
def test_an_error_of_cloudlabs_server_at_a_boot_loses_no_file(ours: Experiment, question: str) -> None:
    node = ours.nodes[0]
    files = f"cat {HOME}/.ssh/batchkv-experiment {REPOSITORY}/own"
    before = node.run(f"echo own >{REPOSITORY}/own; {files}")
    node.write(f"{STATE}/geni/{question}", SERVER_ERROR)
    node.write("/usr/local/bin/sleep", "#!/bin/sh\n", mode="755")
    with pytest.raises(AssertionError, match="To try again"):
        ours.reboot(node)
    assert node.run(files) == before
    assert "PRIVATE KEY" not in node.run("cat /local/setup.log /var/tmp/startup-*")


def test_the_page_leads_a_student_to_the_report_of_eight_nodes(start: Start) -> None:
    cloud = prepared(start(Topology.numbered(8)))
    run, *_ = steps("From the clone to a report", cloud, CLONE)
    login = log_in(cloud, forwards_agent=True)
    said = login.run(f"{run} {TIMES} {SMALL}")
    assert "4 server(s) and 4 client(s) over ssh" in said and len(re.findall(r"^node[0-3] median", said, re.MULTILINE)) == 4, said
    login.run(f"{next(line for line in readme_runs() if ' 4 4 ' in line)} {TIMES} {SMALL} --no-plots --logs readme")
    login.log_out()
    node = cloud.nodes[0]
    assert "</html>" in node.run(f"cat {CLONE}/logs/latest/report.html")
    assert "ready 10.10.1.4:8080" in node.run(f"cat {CLONE}/logs/latest/kvsserver-node3.log")
    assert not node.succeeds(f"grep -r 'PRIVATE KEY' {CLONE}/logs")


@pytest.mark.parametrize("is_orderly", [True, False], ids=["shutdown", "reset"])
def test_the_pages_study_is_resumed_after_a_reboot(ours: Experiment, is_orderly: bool) -> None:
    ssh, cd = steps("With our profile", ours, REPOSITORY)
    run, study, tail, copy = steps("From the clone to a report", ours, REPOSITORY)
    study = f"{study} batch-size=64 tasks=2 --repetitions 1 --pause 0 {TIMES} -- {FEW}"
    node, client = ours.nodes
    login = ours.log_in(forwards_agent=False)
    login.run(cd)
    assert "over ssh" in login.run(f"{run} {TIMES} {SMALL} --no-plots")
    # The third run waits at the check of its client's node, until the reboot.
    wait = "echo >>/tmp/checks; while [ $(wc -l </tmp/checks) = 3 ]; do sleep 0.05; done"
    client.write("/usr/local/bin/uname", f'#!/bin/sh\n{wait}\nexec /bin/uname "$@"\n', mode="755")
    login.type(study)
    until(lambda: client.succeeds("test $(wc -l </tmp/checks) = 3"), "the third run")
    earlier = rows(ours, "course")
    ours.reboot(node, is_orderly)
    login.disconnect()
    client.run("echo >>/tmp/checks")

    node.run(f"ls {REPOSITORY}/logs/latest/summary.json")
    login = log_in(ours, forwards_agent=False)
    login.type(study)
    assert "2 of 4 runs to do" in login.read_until(ANNOUNCED)
    login.disconnect()
    await_no_process(ours)
    assert verdicts(ours, "course") == ["VALID"] * 4 and rows(ours, "course")[:2] == earlier
    assert "report: " in ours.laptop.run(f"{ssh} {tail}")
    assert "<html" in ours.laptop.run(f"cd; {copy}; cat logs/latest/summary.json >/dev/null; cat studies/course/report.html")


def test_a_reset_of_the_first_node_ends_a_studys_silent_programs_on_the_others(cloud: Experiment) -> None:
    node, server = cloud.nodes
    node.write(f"{CLONE}/nodes", "node1\nnode0\n")
    login = log_in(cloud, forwards_agent=True)
    login.type(f"{SWEEP} --operations 1e15 --hosts-file nodes --event '1s pause 0 {RUN_SECS_MAX // 2}s'")
    until(lambda: server.succeeds("pgrep --runstates T batchkv-server"), "the pause of the server")
    cloud.reboot(node)
    login.disconnect()
    await_no_process(cloud)


def test_a_server_that_is_left_on_a_node_keeps_the_studys_runs_pending(cloud: Experiment) -> None:
    node = cloud.nodes[0]
    node.run(f"setsid -f {STATE}/programs/batchkv-server --listen 10.10.1.1:8080 >/run/left.log 2>&1")
    until(lambda: node.succeeds("grep ready /run/left.log"), "the server")
    login = log_in(cloud, forwards_agent=True)
    compare = f"./run-study.sh compare '--theta 0' '--theta 0.5' --name again --no-report -- {TIMES} {SMALL}"
    for study in (SWEEP, compare):
        said = login.run(study, code=1)
        assert said.count("something listens") == 1 and "resumes the study" in said, said
    node.run("pkill batchkv-server")
    until(lambda: not node.succeeds("pgrep batchkv-server"), "the end of the server")
    login.run(SWEEP)
    login.log_out()
    assert verdicts(cloud, "sweep") == ["VALID", "VALID"]


def test_all_that_a_new_node_lacks_is_named_before_the_first_run(start: Start) -> None:
    cloud = start(Topology.numbered(2), shell="tcsh")
    login = cloud.log_in(forwards_agent=True)
    login.run(f"git clone -q {URL} {CLONE}; cd {CLONE}")
    study = SWEEP.replace("--no-report", "")
    for command in (study, "./run-cluster.sh"):
        said = login.run(command, code=1)
        assert "the runs take" not in said and "Compiling" not in said
        rustup, compiler, venv = re.findall(r"missing: (.*)", said)
    login.run(rustup)
    login.run(compiler)
    for command, flag in ((study, "--no-report"), ("./run-cluster.sh", "--no-plots")):
        said = login.run(command, code=1)
        assert re.findall(r"missing: (.*)", said) == [venv] and flag in said and "Compiling" not in said
    login.run(f"./run-cluster.sh {TIMES} {SMALL} --no-plots")
    login.run(venv)
    assert "report: " in login.run(study)
    login.log_out()


@pytest.mark.parametrize(
    ("axis", "package"), [("store=batchkv,redis", "redis-server"), ("'event=1s pause 0 1s;1s slow 0 1000000'", "iptables")], ids=["store", "link"]
)
def test_a_program_that_one_point_needs_on_a_node_is_named_before_the_first_run(cloud: Experiment, axis: str, package: str) -> None:
    if not os.path.exists(ABSENT_PACKAGES[package]):
        pytest.skip(f"the nodes get their packages from this machine: apt-get install {package}")
    login = log_in(cloud, forwards_agent=True)
    study = f"./run-study.sh sweep {axis} --repetitions 1 --no-report {TIMES} -- {SMALL}"
    said = login.run(study, code=2)
    (command,) = re.findall(r"on that node: (.*)", said)
    assert package in command and "node0" in said and not cloud.nodes[0].succeeds(f"ls {CLONE}/studies/sweep/runs")
    login.run(command)
    login.type(study)
    assert "on that node" not in login.read_until("Compiling|on that node")
    login.disconnect()


@pytest.mark.parametrize("asked", ["geni-get", "tmcc"])
def test_a_server_with_two_links_listens_on_the_common_lan(start: Start, asked: str) -> None:
    names = ("node-0", "node-1", "monitor")
    cloud = prepared(start(Topology(names, {"side": ("monitor", "node-0"), "link-1": names[:2]})))
    if asked == "tmcc":
        cloud.nodes[0].write(f"{STATE}/geni/manifest", SERVER_ERROR)
    login = log_in(cloud, forwards_agent=True)
    said = login.run(f"./run-cluster.sh {TIMES} {SMALL} --no-plots")
    assert said.count("left out monitor") == 1 and "over ssh" in said
    assert "ready 10.10.2.1:8080" in cloud.nodes[0].run(f"cat {CLONE}/logs/latest/kvsserver-node0.log")
    login.log_out()


def test_the_bytes_of_a_stacked_device_count_once(cloud: Experiment) -> None:
    # Like a VLAN, a macvlan sends through its parent. Not every kernel has VLANs.
    for node, port in zip(cloud.nodes, cloud.settings.topology.ports):
        stack = f"ip link add stacked link {port.device} up type macvlan; ip address add {port.address}/24 dev stacked"
        node.run(f"ip address flush {port.device}; {stack}")
    login = log_in(cloud, forwards_agent=True)
    login.run(f"./run-cluster.sh {TIMES} {SMALL} --no-plots")
    login.log_out()
    node = cloud.nodes[0]
    *_, last = csv.DictReader(node.run(f"cat {CLONE}/logs/latest/resources-node0.csv").splitlines())
    control, lan = map(int, node.run("cat /sys/class/net/{eno1,eno1d1}/statistics/tx_bytes").split())
    assert control < int(last["link_sent_bytes"]) <= control + lan


@pytest.mark.parametrize(
    ("line", "result"),
    [
        (SWEEP, "sweep/runs/1/latest/summary.json"),
        # tcsh's nohup leaves the output on the terminal.
        (f"nohup ./run-study.sh compare '--theta 0' '--theta 0.5' --repetitions 2 -- {TIMES} {SMALL} &", "compare/report.html"),
        (f"./run-study.sh stores batchkv --repetitions 1 --no-trials --hosts-file nodes -- {TIMES} {SMALL} &", "stores/report.html"),
        (f"./run-study.sh knee --p99 100s --repetitions 1 -- {TIMES} {SMALL}", "knee/report.html"),
    ],
    ids=["sweep", "compare", "stores", "knee"],
)
def test_a_study_outlives_the_terminal_and_the_forwarded_agent(cloud: Experiment, line: str, result: str) -> None:
    node = cloud.nodes[0]
    node.write(f"{CLONE}/nodes", "node0\nnode1\n")
    node.run("touch /run/hold-build")
    login = log_in(cloud, forwards_agent=True)
    login.type(line)
    login.read_until("Compiling batchkv")
    if line.endswith("&"):
        login.log_out()
    else:
        login.disconnect()
    until(lambda: not node.succeeds("ls /tmp/ssh-*/agent.*"), "the end of the forwarded agent")
    node.run("rm /run/hold-build")
    await_no_process(cloud)
    node.run(f"ls {CLONE}/studies/{result}")
    assert not node.succeeds(f"grep -r --include=summary.json '\"verdict\": \"INVALID\"' {CLONE}/studies")
    if "knee" in line:
        assert "over ssh" in node.run(f"cat {CLONE}/studies/knee/1/output.log")
    if line == SWEEP:
        assert verdicts(cloud, "sweep") == ["VALID", "VALID"]
    assert "batchkv" not in node.run("ls /tmp")


def test_a_hangup_ends_none_of_a_studys_ssh_commands(cloud: Experiment) -> None:
    login = log_in(cloud, forwards_agent=True)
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


def test_sudo_is_named_if_it_hides_the_users_keys(ours: Experiment) -> None:
    login = log_in(ours, forwards_agent=False)
    said = login.run("sudo ./run-cluster.sh", code=1)
    assert "without sudo" in said and "ssh -A" not in said, said
    login.log_out()


def test_a_login_without_an_agent_gets_one_cure(cloud: Experiment) -> None:
    login = log_in(cloud, forwards_agent=False)
    for command in ("./run-cluster.sh", SWEEP):
        said = login.run(command, code=1)
        assert said.count("Permission denied") == said.count("ssh -A") == 1 and "The same happened on node1." in said, said
    login.log_out()
    assert verdicts(cloud, "sweep") == []


def test_a_lost_connection_stops_the_study_and_leaves_its_runs_pending(cloud: Experiment) -> None:
    login = log_in(cloud, forwards_agent=True)
    endless = f"{SWEEP} --operations 1e15"
    login.type(endless)
    until(lambda: cloud.nodes[0].succeeds(f"grep measuring {CLONE}/studies/sweep/runs/0/launcher.log"), "the first run")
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
    assert [len(machine.run("ip route").splitlines()) for machine in (cloud.laptop, *cloud.nodes)] == [1, 2, 2]
    assert len({node.run("cat /proc/sys/kernel/random/boot_id") for node in cloud.nodes}) == 2
    for directory in ("/etc", "/tmp", HOME):
        path = f"{directory}/batchkv-{os.getpid()}"
        cloud.nodes[0].write(path, "")
        assert not os.path.exists(path) and not cloud.nodes[1].succeeds(f"ls {path}")
