"""The launcher over real ssh: one sshd for each node on this machine, each on its own port.

Every sshd has its own keys and configuration, and its own PATH. Stubs in that PATH let a node resolve its name to its
own address (127.0.0.K), and hide the shared directory from it.
"""

from __future__ import annotations

import json
import os
import pwd
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from cloudlab import emulab
from support import BY_COUNT, CHECKOUT, PROGRAMS, RUN_SECS_MAX, SHORT, Launcher, programs_absent, wait_for_end

from bench.launcher.faults.isolation import Isolation, isolated
from bench.launcher.machines.preflight import claim, local_ports

SSHD = shutil.which("sshd", path=f"{os.environ['PATH']}:/usr/sbin")
PRIVILEGE_SEPARATION = Path("/run/sshd")
# The default port for peers is 10,000 higher. That exceeds 65535 here, so each server takes any free port for its peers.
# A new network namespace gives the ports 32768 to 60999 to outgoing connections, so the launcher's ssh cannot take this one.
HIGH_PORT = 62000


def why_not() -> str | None:
    """The reason that these tests cannot run here, or None."""
    for tool in ("ssh", "ssh-keygen"):
        if not shutil.which(tool):
            return f"{tool} is missing: apt-get install openssh-client"
    if not SSHD:
        return "sshd is missing: apt-get install openssh-server"
    if os.getuid() == 0 and not PRIVILEGE_SEPARATION.is_dir():
        return f"sshd needs {PRIVILEGE_SEPARATION}: sudo mkdir -p {PRIVILEGE_SEPARATION}"
    return None


pytestmark = [pytest.mark.full, pytest.mark.skipif(why_not() is not None, reason=str(why_not()))]


def script(path: Path, body: str) -> None:
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o755)


def no_shared_directory(directory: Path) -> None:
    """Makes a node believe that it has other versions of the programs; the hashes of all other files are correct."""
    own = shutil.which("sha256sum")
    script(directory / "sha256sum", f'case $1 in */batchkv-*) echo 0 $1 ;; *) exec {own} "$@" ;; esac')


def make_key(path: Path) -> None:
    command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(path)]
    subprocess.run(command, check=True)


@contextmanager
def sshd(home: Path, port: int, authorized: Path, address: str = "127.0.0.1", wrapper: tuple[str, ...] = ()) -> Iterator[None]:
    """An sshd that finds the programs in home/bin before all others. `wrapper` precedes its command."""
    (home / "bin").mkdir(parents=True)
    make_key(home / "host_key")
    config = home / "sshd_config"
    config.write_text(
        f"ListenAddress {address}:{port}\nHostKey {home}/host_key\nPidFile none\n"
        f"AuthorizedKeysFile {authorized}\nStrictModes no\nUsePAM no\nPermitRootLogin yes\n"
        # The user's own start files could change PATH, and may take seconds at each of the many logins.
        f"PasswordAuthentication no\nSetEnv HOME={home} PATH={home}/bin:{os.environ['PATH']}\n"
        "KexAlgorithms curve25519-sha256\n"
    )
    with subprocess.Popen(
        [*wrapper, SSHD, "-D", "-e", "-f", str(config)], stderr=subprocess.PIPE, text=True
    ) as daemon:
        try:
            lines: list[str] = []
            for line in daemon.stderr:
                lines.append(line)
                if "Server listening" in line:
                    break
            else:
                pytest.fail(f"sshd ended: {''.join(lines)}")
            yield
        finally:
            daemon.terminate()
            daemon.communicate(timeout=RUN_SECS_MAX)


@dataclass
class Nodes:
    """The sshds of one test."""

    root: Path
    ports: list[int]

    def bin(self, index: int) -> Path:
        return self.root / f"node{index}" / "bin"

    def hosts_file(self) -> str:
        user = pwd.getpwuid(os.getuid()).pw_name
        lines = (f"{user}@localhost:{port} 127.0.0.1\n" for port in self.ports)
        path = self.root / "hosts"
        path.write_text("".join(lines))
        return str(path)

    def options(self) -> list[str]:
        options = (
            f"IdentityFile={self.root}/key",
            "IdentitiesOnly=yes",
            f"UserKnownHostsFile={self.root}/known_hosts",
            "GlobalKnownHostsFile=/dev/null",
        )
        return [word for option in options for word in ("--ssh-option", option)]

    def words(self, *more: str, server_args: str = "") -> list[str]:
        ports = f"-port {adjacent_ports()} {server_args}"
        fixed = ["--hosts-file", self.hosts_file(), "--no-plots", "--server-args", ports]
        return [*fixed, *self.options(), *more]


def adjacent_ports() -> int:
    """A free port whose next two ports are free as well: for three servers on one address."""
    while True:
        (port,) = local_ports(1)
        if all(claim(port + further) for further in (1, 2)):
            return port


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Callable[[int], Nodes]]:
    with ExitStack() as stack:

        def start(count: int) -> Nodes:
            root = tmp_path / "sshd"
            root.mkdir()
            make_key(root / "key")
            found = Nodes(root, local_ports(count))
            for index, port in enumerate(found.ports):
                stack.enter_context(sshd(root / f"node{index}", port, root / "key.pub"))
            return found

        yield start


def left_behind(launcher: Launcher) -> list[Path]:
    """The launcher's scratch directories that still exist."""
    runs = [path.name for path in launcher.logs.iterdir() if not path.is_symlink()]
    return [path for run in runs for path in Path("/tmp").glob(f"batchkv-{run}-*")]


def test_a_run_over_ssh(fake: Launcher, nodes: Callable[[int], Nodes]) -> None:
    done = fake.run("2", "2", *nodes(4).words())
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.endswith(
        "node0 median 1000 op/s\nnode1 median 1001 op/s\n\ntotal 2002 op/s\n"
    )
    # Two servers on one address: the second one's port is counted up.
    first, second = (
        int((fake.latest / f"kvsserver-node{index}.log").read_text().split()[1].split(":")[1])
        for index in (0, 1)
    )
    assert second == first + 1
    files = {str(path.relative_to(fake.latest)) for path in fake.latest.glob("**/*.*")}
    assert {"server-node0.csv", "server-node1.csv", "client-node3/summary.json"} <= files
    assert fake.processes() == [] and left_behind(fake) == []


def test_colocated_programs_share_their_nodes_over_ssh(fake: Launcher, nodes: Callable[[int], Nodes]) -> None:
    there = nodes(2)
    for index in range(2):
        script(there.bin(index) / "nproc", "echo 16")
    done = fake.run("--colocate", *there.words())
    assert (done.returncode, done.stderr) == (0, "")
    for node in ("node0", "node1"):
        arguments = json.loads((fake.latest / f"client-{node}" / "summary.json").read_text())["arguments"]
        assert arguments[arguments.index("--threads") + 1] == "8" and (fake.latest / f"server-{node}.csv").exists()
    assert fake.processes() == [] and left_behind(fake) == []


def test_programs_are_copied_where_the_directory_is_not_shared(
    fake: Launcher, nodes: Callable[[int], Nodes]
) -> None:
    there = nodes(2)
    no_shared_directory(there.bin(1))
    done = fake.run(*there.words())
    assert (done.returncode, done.stderr) == (0, "")
    summary = json.loads((fake.latest / "client-node1" / "summary.json").read_text())
    assert summary["arguments"][0].startswith("/tmp/batchkv-")
    assert left_behind(fake) == []


def test_cloudlab_nodes_bind_what_their_names_resolve_to(
    fake: Launcher, nodes: Callable[[int], Nodes], tmp_path: Path
) -> None:
    there = nodes(4)
    stubs = tmp_path / "stubs"
    stubs.mkdir()
    (stubs / "manifest").write_text(emulab.manifest(emulab.Topology.numbered(4)))
    script(stubs / "geni-get", f"cat {stubs}/manifest")
    config = "".join(
        f"Host node{index}\n  HostName 127.0.0.1\n  Port {port}\n"
        for index, port in enumerate(there.ports)
    )
    (stubs / "config").write_text(config)
    script(stubs / "ssh", f'exec {shutil.which("ssh")} -F {stubs}/config "$@"')
    for index in range(4):
        script(there.bin(index) / "getent", f'[ "$2" = node{index} ] && echo 127.0.0.{index + 2}')
    fake.environment = {"PATH": f"{stubs}:{os.environ['PATH']}"}
    port = adjacent_ports()
    done = fake.run("--no-plots", *there.options(), "--server-args", f"-port {port}")
    assert (done.returncode, done.stderr) == (0, "")
    assert (fake.latest / "kvsserver-node0.log").read_text().startswith(f"ready 127.0.0.2:{port}\n")
    assert (fake.latest / "kvsserver-node1.log").read_text().startswith(f"ready 127.0.0.3:{port}\n")
    assert (fake.latest / "client-node3" / "summary.json").exists()


def test_a_node_that_cannot_be_reached_is_named_before_anything_starts(
    fake: Launcher, nodes: Callable[[int], Nodes]
) -> None:
    there = nodes(1)
    there.ports.extend(local_ports(1))
    done = fake.run(*there.words())
    assert done.returncode == 1
    assert "node1 (client on " in done.stderr and "Connection refused" in done.stderr
    assert f"`ssh -p {there.ports[1]} " in done.stderr and "node0" not in done.stderr
    assert not fake.logs.exists()


def test_a_changed_host_key_is_named(fake: Launcher, nodes: Callable[[int], Nodes]) -> None:
    there = nodes(2)
    known = f"[localhost]:{there.ports[1]}"
    (there.root / "known_hosts").write_text(f"{known} {(there.root / 'key.pub').read_text()}")
    done = fake.run(*there.words())
    assert done.returncode == 1 and f"`ssh-keygen -R '{known}'`" in done.stderr and "ssh -A" not in done.stderr


def test_a_run_over_ipv6(real: Launcher, tmp_path: Path) -> None:
    make_key(tmp_path / "key")
    (port,) = local_ports(1)
    (tmp_path / "hosts").write_text(f"[::1]:{port}\n" * 2)
    words = ("--hosts-file", str(tmp_path / "hosts"), "--no-plots", "--server-args", f"-port {adjacent_ports()}")
    with sshd(tmp_path / "node", port, tmp_path / "key.pub", "[::1]"):
        done = real.run(*words, *Nodes(tmp_path, []).options(), *SHORT, *BY_COUNT)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.skipif(not shutil.which("tcsh"), reason="tcsh is missing: apt-get install tcsh")
def test_the_autoscaler_starts_a_server_where_the_login_shell_is_tcsh(tmp_path: Path) -> None:
    # As sshd does it: the login shell gets the last argument.
    script(tmp_path / "ssh", f'for last; do :; done; cd {tmp_path} && exec tcsh -f -c "$last"')
    script(tmp_path / "server", 'printf "%s\\n" "$@" > flags.new && mv flags.new flags')
    (tmp_path / "hosts").write_text("127.0.0.2\n")
    first = [PROGRAMS / "batchkv-server", "--cluster", "--bootstrap", "--replicas=1", "--partitions=1", "--listen=127.0.0.1:0"]
    with ExitStack() as running:

        def start(*words: object) -> subprocess.Popen[str]:
            variables = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
            process = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=variables)
            running.enter_context(process)
            running.callback(process.kill)
            return process

        address = next(line.split()[1] for line in start(*first).stdout if line.startswith("ready "))
        scale = (PROGRAMS / "batchkv-admin", "--hosts", address, "autoscale", "--min=2", "--max=2", "--ops-per-server=1M")
        scale += (f"--executor=ssh:{tmp_path}/hosts", "--server-args=--data-dir 'a b!c'", "--server-program")
        for program, expected in (("absent", "has failed"), ("server", "started a server")):
            said = next(line for line in start(*scale, tmp_path / program).stdout if "ssh" in line)
            assert expected in said
        wait_until((tmp_path / "flags").exists)
    assert (tmp_path / "flags").read_text().endswith("--data-dir\na b!c\n")


def test_another_architecture_is_refused(fake: Launcher, nodes: Callable[[int], Nodes]) -> None:
    there = nodes(2)
    script(there.bin(0) / "uname", "echo Linux riscv64")
    done = fake.run(*there.words())
    assert done.returncode == 1 and "is Linux riscv64, but the programs were built" in done.stderr
    assert not fake.logs.exists()


def test_a_remote_server_that_dies_is_named(fake: Launcher, nodes: Callable[[int], Nodes]) -> None:
    client_args = ("--client-args", "--until-lost 0")
    done = fake.run(*nodes(2).words(*client_args, server_args="--break late"))
    assert done.returncode == 1
    assert "localhost) ended with exit code 1; last lines of" in done.stderr
    assert "    panicked: the fake server was told to" in done.stderr
    assert fake.processes() == [] and left_behind(fake) == []


def test_ctrl_c_ends_remote_programs(fake: Launcher, nodes: Callable[[int], Nodes]) -> None:
    words = nodes(2).words("--client-args", "--hang")
    with fake.running(*words, until="1 s ") as launcher:
        started = fake.processes()
        assert len(started) == 2
        launcher.terminate()
        assert launcher.wait(timeout=RUN_SECS_MAX) == 130
        assert fake.processes() == [] and left_behind(fake) == []


def test_remote_programs_do_not_outlive_a_killed_launcher(
    fake: Launcher, nodes: Callable[[int], Nodes]
) -> None:
    words = nodes(2).words("--client-args", "--hang")
    with fake.running(*words, until="1 s ") as launcher:
        started = fake.processes()
        launcher.kill()
        assert all(wait_for_end(pid) for pid in started)
    for path in left_behind(fake):
        shutil.rmtree(path)


def test_the_real_programs_over_ssh(real: Launcher, nodes: Callable[[int], Nodes]) -> None:
    there = nodes(4)
    no_shared_directory(there.bin(3))
    done = real.run("2", "2", *there.words(*SHORT, *BY_COUNT))
    assert done.returncode == 0, done.stdout + done.stderr
    summary = json.loads((real.latest / "summary.json").read_text())
    assert (summary["clients"], len(summary["per_server"])) == (2, 2)
    assert (real.latest / "client-node3" / "latency.hlog").stat().st_size > 0
    assert (real.latest / "server-node1.csv").stat().st_size > 0
    assert left_behind(real) == []


def test_a_cluster_over_ssh(real: Launcher, nodes: Callable[[int], Nodes]) -> None:
    there = nodes(4)
    # The node that asks the cluster gets the program for that.
    no_shared_directory(there.bin(0))
    counts = ("--servers", "3", "--replicas", "2")
    done = real.run(*counts, *there.words(*SHORT, *BY_COUNT, server_args="--partitions 4"))
    assert done.returncode == 0, done.stdout + done.stderr
    seen = json.loads((real.latest / "cluster-end.json").read_text())
    assert (len(seen["servers"]), len(seen["partitions"]), seen["replicas"]) == (3, 4, 2)
    assert left_behind(real) == []


def test_tls_over_ssh_leaves_no_key(real: Launcher, nodes: Callable[[int], Nodes]) -> None:
    done = real.run("2", "1", *nodes(3).words("--tls", *SHORT, *BY_COUNT))
    assert (done.returncode, done.stderr) == (0, "")
    assert left_behind(real) == []
    for path in real.latest.rglob("*"):
        assert path.is_dir() or "bkv_" not in path.read_text(errors="replace"), path


@dataclass
class Experiment:
    """Four namespaces as machines with shaped links. The launcher runs on the first, so its ssh crosses every cut."""

    machines: Isolation
    words: list[str]

    def on(self, node: int, commands: str) -> str:
        command = [*self.machines.wrapper(node), "sh", "-ec", commands]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def state(self) -> list[str]:
        return [self.on(node, "tc qdisc; iptables -S; ls /sys/class/net") for node in range(4)]

    def host(self, launcher: Launcher, monkeypatch: pytest.MonkeyPatch) -> None:
        """Makes a launcher run on the first machine, and use all four."""
        command = launcher.command
        monkeypatch.setattr(launcher, "command", lambda *words: [*self.machines.wrapper(0), *command(*words, *self.words)])


@pytest.fixture
def experiment(tmp_path: Path) -> Iterator[Experiment]:
    if os.geteuid() != 0 or not all(map(shutil.which, ("ip", "tc", "ss", "iptables"))):
        pytest.skip("namespaces need root, iproute2 and iptables")
    with isolated(4) as machines, ExitStack() as stack:
        make_key(tmp_path / "key")
        (tmp_path / "hosts").write_text("".join(f"{machines.address(node)}\n" for node in range(4)))
        words = ["--servers", "3", "--hosts-file", str(tmp_path / "hosts"), "--no-plots", *Nodes(tmp_path, []).options()]
        made = Experiment(machines, words)
        for node in range(4):
            made.on(node, "tc qdisc add dev eth0 root tbf rate 50mbit burst 64kb latency 100ms")
            stack.enter_context(sshd(tmp_path / f"node{node}", 22, tmp_path / "key.pub", machines.address(node), machines.wrapper(node)))
        yield made


def wait_until(is_so: Callable[[], bool]) -> None:
    deadline = time.monotonic() + RUN_SECS_MAX
    while not is_so():
        assert time.monotonic() < deadline
        time.sleep(0.1)


@pytest.mark.xdist_group("nodes")
@pytest.mark.parametrize("cut", ["0|rest", "0>rest"])
@pytest.mark.loaded_cluster
def test_a_leader_that_is_cut_off_loses_its_partitions(
    real: Launcher, experiment: Experiment, monkeypatch: pytest.MonkeyPatch, cut: str
) -> None:
    experiment.host(real, monkeypatch)
    before = experiment.state()

    def leaders() -> list[int | None]:
        """As the second server sees them. The first server has the id 1."""
        status = experiment.on(1, f"{real.programs}/batchkv-admin --hosts {experiment.machines.address(1)}:{HIGH_PORT} status --json")
        return [partition["leader"] for partition in json.loads(status)["partitions"]]

    load = ("--secs", "7200", "--warmup-secs", "1", "--records", "1000", "--batch-size", "8", "--tasks", "1")
    faults = ("--event", f"0 cut {cut}", "--event", "0 slow 2 1000000")
    cluster = ("--replicas", "3", "--server-args", f"--partitions 4 --dead-secs 3600 -port {HIGH_PORT}")
    with real.running(*cluster, *load, *faults, until="measuring for") as launcher:
        begin = json.loads((real.latest / "cluster-begin.json").read_text())
        assert 1 in [partition["leader"] for partition in begin["partitions"]]
        wait_until(lambda: set(leaders()) <= {2, 3} and "clsact" in experiment.on(2, "tc qdisc"))
        launcher.send_signal(signal.SIGINT)
        assert launcher.wait(timeout=RUN_SECS_MAX) == 130
    assert [event["took"] for event in json.loads((real.latest / "run.json").read_text())["events"]] == [True, True]
    assert experiment.state() == before and left_behind(real) == []


@pytest.mark.xdist_group("nodes")
def test_a_killed_launcher_leaves_the_nodes_as_they_were(
    fake: Launcher, experiment: Experiment, monkeypatch: pytest.MonkeyPatch
) -> None:
    experiment.host(fake, monkeypatch)
    before = experiment.state()
    faults = ("--event", "0 cut client0|1", "--event", "0 slow 1 1000")
    with fake.running(*faults, "--client-args", "--hang", until="1 s ") as launcher:
        wait_until(lambda: all(word in experiment.state()[1] for word in ("DROP", "clsact")))
        launcher.kill()
        wait_until(lambda: experiment.state() == before and fake.processes() == [])
    for path in left_behind(fake):
        shutil.rmtree(path)


@pytest.mark.skipif(programs_absent() or not shutil.which("redis-server"), reason="needs the programs and redis-server")
def test_stores_are_compared_on_the_hosts_of_a_file(tmp_path: Path, nodes: Callable[[int], Nodes]) -> None:
    found = nodes(4)
    no_shared_directory(found.bin(3))
    own = ["--hosts-file", found.hosts_file(), *found.options(), "--bin-dir", str(PROGRAMS), "--studies", str(tmp_path)]
    # Only a run by time measures the members' CPU time.
    short = ["--records", "2000", "--secs", "1", "--warmup-secs", "0", "--batch-size", "16"]
    command = [str(CHECKOUT / "run-study.sh"), "stores", "redis", "batchkv-replicated", "--repetitions", "1", "--no-trials", *own, "--", *short]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * RUN_SECS_MAX, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    result = json.loads((tmp_path / "stores/stores.json").read_text())
    assert result["groups"] == {"single": ["redis"], "replicated": ["batchkv-replicated"]}
    assert len(result["hosts"]) == 4
    for row in result["table"]:
        assert 0 < int(row["in flight"]) <= 16 * 32
        assert float(row["store CPU, µs/op"].replace(",", "")) >= 0
    page = (tmp_path / "stores/report.html").read_text()
    assert "redis-server --bind 127.0.0.1 --port " in page
    assert "Replicated stores" in page


@pytest.mark.skipif(programs_absent() or not shutil.which("redis-server"), reason="needs the programs and redis-server")
def test_redis_replicates_if_nodes_connect_from_other_addresses_than_they_listen_on(real: Launcher, nodes: Callable[[int], Nodes]) -> None:
    found = nodes(4)
    hosts = Path(found.hosts_file())
    # A connection to any loopback address comes from 127.0.0.1.
    logins = [line.split()[0] for line in hosts.read_text().splitlines()]
    hosts.write_text("".join(f"{login} 127.0.0.{index + 2}\n" for index, login in enumerate(logins)))
    place = ("--hosts-file", str(hosts), *found.options(), "--server-args", f"-port {adjacent_ports()}")
    done = real.run("--store", "redis-replicated", *place, "--no-plots", *SHORT, *BY_COUNT)
    assert done.returncode == 0, done.stdout + done.stderr
