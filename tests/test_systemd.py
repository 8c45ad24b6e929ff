"""The unit, its drop-in for TLS and server.toml under a real systemd, installed by the commands of docs/operations.md."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from documents import fenced_block
from own_machine import OwnMachine, until
from support import CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, programs_absent

SYSTEMD = "/lib/systemd/systemd"
PAGE = (CHECKOUT / "docs" / "operations.md").read_text(encoding="utf-8")
SINGLE_SERVER = fenced_block("docs/operations.md", "toml", "# server.toml")
CLUSTER_LINES = fenced_block("docs/operations.md", "toml", "cluster = true")
# This machine is kv1; kv2 and kv3 are network namespaces. Its systemd has no units but empty targets, and writes nothing outside.
MACHINE = """set -eu
for directory in /etc /usr/local/bin; do
    mkdir -p /run$directory/upper /run$directory/work
    mount -t overlay -o lowerdir=$directory,upperdir=/run$directory/upper,workdir=/run$directory/work overlay $directory
done
rm -rf /etc/systemd/system /etc/batchkv /etc/hosts /var/lib/batchkv /var/lib/private/batchkv
mkdir -p /etc/systemd/system/service.d
for target in sysinit basic multi-user; do echo '[Unit]' > /etc/systemd/system/$target.target; done
printf '[Service]\\nStandardOutput=append:/run/kv1.log\\n' > /etc/systemd/system/service.d/log.conf
ip link add lan type bridge && ip address add 10.10.1.1/24 dev lan && ip link set lan up
for number in 1 2 3; do echo 10.10.1.$number kv$number; done > /etc/hosts
for number in 2 3; do
    ip netns add kv$number && ip link add kv$number master lan up type veth peer eth0 netns kv$number
    ip netns exec kv$number sh -c "ip address add 10.10.1.$number/24 dev eth0 && ip link set eth0 up && ip link set lo up"
done"""
# As a container manager starts it: without the machine's devices, temporary files and kernel settings.
BOOT = f"""set -eu
mkdir /run/dev && mount -t tmpfs -o mode=755 tmpfs /run/dev && cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /run/dev
touch /run/dev/console && ln -s pts/ptmx /run/dev/ptmx && mount --move /run/dev /dev
mount -t tmpfs tmpfs /tmp && mount -t tmpfs tmpfs /var/tmp
mount --bind /proc/sys /proc/sys && mount -o remount,ro,bind /proc/sys && mount -o remount,ro,bind /sys
mount --make-rshared /
exec env -i container=test SYSTEMD_UNIT_PATH=/etc/systemd/system SYSTEMD_GENERATOR_PATH=/run/none \\
    setpriv --bounding-set -sys_module,-sys_time,-sys_boot {SYSTEMD} --unit multi-user.target"""


def why_not() -> str | None:
    if programs_absent():
        return PROGRAMS_ABSENT
    return None if shutil.which(SYSTEMD) else "systemd is missing: apt-get install systemd"


pytestmark = [
    pytest.mark.full,
    pytest.mark.deployments,
    pytest.mark.cgroup_v1,
    pytest.mark.skipif(why_not() is not None, reason=str(why_not())),
]


@dataclass
class Operator:
    """Types commands on kv1, in a directory that looks like the checkout after a build."""

    machine: OwnMachine
    directory: Path

    def type(self, commands: str) -> str:
        functions = 'sudo() { "$@"; }; systemctl() { nsenter --target "$(pgrep -x systemd)" --mount --pid systemctl "$@"; }'
        return self.machine.run("bash", "-ec", f"{functions}; cd {self.directory}; PATH=/usr/local/bin:$PATH\n{commands}")

    def follow(self, heading: str) -> None:
        """Types the lines with sudo of the page's section."""
        section = re.split(r"\n##+ ", PAGE.partition(f"# {heading}\n")[2])[0]
        lines = re.findall(r"^    (sudo .*)", section, re.MULTILINE)
        assert lines, heading
        self.type("\n".join(lines))

    def start_the_others(self, *flags: str) -> None:
        for name in ("kv2", "kv3"):
            own = (f"--advertise={name}:8080", f"--data-dir={self.directory / name}", *(flag.format(name) for flag in flags))
            server = ("ip", "netns", "exec", name, "env", "-C", self.directory, PROGRAMS / "batchkv-server", "--config=server.toml")
            self.machine.start(self.directory / f"{name}.log", *server, *own)

    def wait_until_ready(self, times: int) -> None:
        """Waits until the service has been ready so often. It must not fail meanwhile."""

        def is_ready() -> bool:
            log = self.type("cat /run/kv1.log 2>&1 || true")
            assert self.type("systemctl show --value -p ActiveState batchkv-server").strip() == "active", log
            return len(re.findall("^ready ", log, re.MULTILINE)) == times

        until(is_ready, "the service")


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    (tmp_path / "target").mkdir()
    for name, target in {"target/release": PROGRAMS, "docs": CHECKOUT / "docs", "deploy": CHECKOUT / "deploy"}.items():
        (tmp_path / name).symlink_to(target)
    (tmp_path / "server.toml").write_text(SINGLE_SERVER + CLUSTER_LINES)
    with OwnMachine("systemd") as machine:
        machine.run("sh", "-c", MACHINE)
        boot = machine.start(tmp_path / "systemd.log", "unshare", "--mount", "--pid", "--fork", "--mount-proc", "sh", "-c", BOOT)
        until(lambda: boot.poll() is not None or machine.succeeds("test", "-S", "/run/systemd/private"), "systemd")
        assert boot.poll() is None, (tmp_path / "systemd.log").read_text()
        yield Operator(machine, tmp_path)


def test_the_service_joins_its_cluster_and_returns_after_a_kill(operator: Operator) -> None:
    operator.start_the_others()
    operator.follow("Run as a service")
    operator.wait_until_ready(1)
    status = operator.type("cat /proc/$(pgrep -f ^/usr/local/bin/batchkv-server)/status")
    assert "Seccomp:\t2" in status and "Uid:\t0" not in status
    operator.type("batchkv-admin --hosts kv1:8080 status --wait 300; batchkv-client --hosts kv1:8080 put fruit apple")
    operator.type("systemctl kill --kill-who main --signal KILL batchkv-server")
    until(lambda: operator.type("systemctl show --value -p NRestarts -p ActiveState batchkv-server").split() == ["1", "active"], "a restart")
    operator.wait_until_ready(2)
    assert operator.type("batchkv-client --hosts kv1:8080 get fruit") == "apple"
    assert operator.type("ls /var/lib/batchkv/")


def test_the_service_takes_the_keys_and_users_of_the_page_on_security(operator: Operator) -> None:
    security = (CHECKOUT / "docs" / "security.md").read_text(encoding="utf-8")
    making = re.findall(r"^ *((?:batchkv-admin certificates|batchkv-admin user add) .*)", security, re.MULTILINE)
    operator.follow("Run as a service")
    operator.type("\n".join(making))
    operator.type("cp keys/kv1.pem keys/kv1.key keys/ca.pem keys/users /etc/batchkv/")
    operator.follow("With TLS and users")
    operator.start_the_others("--tls-cert=keys/{}.pem", "--tls-key=keys/{}.key", "--tls-ca=keys/ca.pem", "--auth-file=keys/users")
    operator.wait_until_ready(1)
    client = "batchkv-client --hosts kv1:8080 --tls-ca keys/ca.pem"
    operator.type("batchkv-admin --hosts kv1:8080 --tls-ca keys/ca.pem --token-file root.token status --wait 300")
    operator.type(f"{client} --token-file alice.token put fruit apple")
    assert "this server has users" in operator.type(f"! {client} get fruit")

    operator.type("batchkv-admin user add bob read --file /etc/batchkv/users > bob.token")
    operator.type("batchkv-admin user remove alice --file keys/users; batchkv-admin user remove alice --file /etc/batchkv/users")
    # The other servers must know the user, too.
    operator.type("cp /etc/batchkv/users keys/users")
    get = ("sh", "-c", f"cd {operator.directory} && /usr/local/bin/{client} --token-file bob.token get fruit")
    until(lambda: operator.machine.succeeds(*get), "the new user")
    assert "no user has this token" in operator.type(f"! {client} --token-file alice.token get fruit")
