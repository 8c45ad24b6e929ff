"""The questions to nodes, with scripts that this machine's bash executes."""

from __future__ import annotations

import hashlib
import os
import socket
from pathlib import Path

import pytest

from bench.launcher.common.errors import LaunchError, SshFailed, UsageError
from bench.launcher.machines import causes, preflight, scripts, temp_directory
from bench.launcher.machines.nodes import Host, Node
from bench.launcher.machines.preflight import NodeCheck
from bench.launcher.machines.shell import Shell, on_all, shell_for

HERE = Shell(Node(0, "server", None), ("bash", "-s"))


@pytest.fixture(autouse=True)
def without_sudo(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SUDO_UID", raising=False)


def test_preflight_answers(tmp_path: Path) -> None:
    binary = tmp_path / "it's a program"
    binary.write_bytes(b"content")
    own = hashlib.sha256(b"content").hexdigest()
    asked = scripts.preflight("localhost", [str(binary), "/absent", str(binary)])
    said = scripts.answers(HERE.run(asked).decode())
    assert said["system"] == f"{os.uname().sysname} {os.uname().machine}"
    assert said["address"] == "127.0.0.1"
    assert said["sha256"].split(" ") == [own, "", own]


def test_preflight_of_missing_programs() -> None:
    said = scripts.answers(HERE.run(scripts.preflight("no.such.invalid", ["/absent"])).decode())
    assert (said["address"], said["sha256"]) == ("", "")


def behind(login: str) -> Shell:
    """A shell whose login script executes this first."""
    return Shell(HERE.node, ("bash", "-c", f"{login}\nexec bash -s"))


def test_login_script_output_is_ignored() -> None:
    noise = f"read -r name; printf 'Welcome!\\n{scripts.ANSWER} system x\\n{scripts.OUTPUT}\\nunended'"
    said = behind(noise).run(scripts.ask_programs([("echo", "a")]))
    assert scripts.parse_output(said) == ["a\n"]
    assert scripts.answers(said.decode()) == {"output": ""}


@pytest.mark.parametrize("login", ["exit 0", "exit 3", "cat >/dev/null"])
def test_login_scripts_that_take_what_is_not_theirs_are_suspected(login: str) -> None:
    with pytest.raises(LaunchError, match=r"check its login scripts \(~/.bashrc\)"):
        behind(login).run(scripts.free_port("127.0.0.1", [1]))


def test_a_program_that_a_login_script_leaves_running_is_suspected() -> None:
    with pytest.raises(LaunchError, match="no answer within 1 s, although the command started"):
        behind("sleep 3 &").run(scripts.free_port("127.0.0.1", [1]), timeout_secs=1)


def test_programs_are_received_after_the_script(tmp_path: Path) -> None:
    contents = {"prog": bytes(range(256)) * 1000, "other": b"main; exit\n"}
    scratch = str(tmp_path / "scratch dir")
    sizes = [(name, len(content)) for name, content in contents.items()]
    HERE.run(scripts.make_scratch(scratch, sizes), payload=b"".join(contents.values()))
    for name, content in contents.items():
        assert Path(scratch, "bin", name).read_bytes() == content
        assert os.access(Path(scratch, "bin", name), os.X_OK)
    with pytest.raises(LaunchError, match="File exists"):
        HERE.run(scripts.make_scratch(scratch, []))
    HERE.run(scripts.remove_scratch(scratch))
    assert not Path(scratch).exists()


def test_program_output_is_kept_apart() -> None:
    said = HERE.run(scripts.ask_programs([("echo", "a b"), ("printf", "c\\nd")]))
    assert scripts.parse_output(said) == ["a b\n", "c\nd"]
    with pytest.raises(LaunchError, match="No such file"):
        HERE.run(scripts.ask_programs([("true",), ("ls", "/absent"), ("true",)]))


def test_a_port_in_use_is_found() -> None:
    (port,) = preflight.local_ports(1)
    with socket.create_server(("127.0.0.1", port)), pytest.raises(LaunchError, match=f"something listens on 127.0.0.1, port {port}"):
        preflight.check_server_port(HERE, "127.0.0.1", port)
    preflight.check_server_port(HERE, "127.0.0.1", port)


def test_ports_of_this_machine_differ() -> None:
    ports = preflight.local_ports(8)
    assert len(set(ports)) == 8
    # They are taken for everybody else, too.
    assert not any(preflight.claim(port) for port in ports)
    assert preflight.barrier_port(HERE, "127.0.0.1") in preflight.BARRIER_PORTS


def checks(*places: tuple[str, str]) -> list[NodeCheck]:
    nodes = [Node(index, "server", Host(name)) for index, (name, _) in enumerate(places)]
    return [
        NodeCheck(shell_for(node, ()), address, False) for node, (_, address) in zip(nodes, places)
    ]


def test_addresses_that_others_can_reach() -> None:
    preflight._check_reachable(checks(("a", "10.0.0.1"), ("b", "10.0.0.2")))
    preflight._check_reachable(checks(("a", "127.0.0.1"), ("a", "127.0.0.1")))
    preflight._check_reachable(checks(("a", "127.0.0.1"), ("b", "127.0.0.2")))


@pytest.mark.parametrize("other", ["10.0.0.2", "127.0.1.1"])
def test_a_name_that_leads_back_to_its_node(other: str) -> None:
    with pytest.raises(LaunchError, match=r"the name a resolves to 127\.0\.1\.1 on its node"):
        preflight._check_reachable(checks(("a", "127.0.1.1"), ("b", other)))


def test_ssh_command() -> None:
    shell = shell_for(Node(1, "client", Host("far", "me", 2222)), ("IdentityFile=k",))
    assert shell.argv[:5] == ("ssh", "-o", "IdentityFile=k", "-o", "BatchMode=yes")
    assert "StrictHostKeyChecking=accept-new" in shell.argv
    assert shell.argv[-4:] == ("-p", "2222", "me@far", "bash -s")


def test_every_node_that_failed_is_named() -> None:
    shells = [Shell(Node(index, "server", None), ("bash", "-s")) for index in range(3)]
    with pytest.raises(LaunchError) as error:
        on_all(shells, lambda shell: shell.run(f"printf '\\n{scripts.BEGIN}\\n'; echo no >&2; exit {shell.node.index}\n"))
    assert str(error.value) == "node1 (server): no\nThe same happened on node2."


def test_a_lost_node_is_the_cause_of_the_other_failures() -> None:
    waited, lost = LaunchError("node0 (client) ended with exit code 1"), SshFailed("node1 (client): ssh failed: No route to host")
    assert causes.of_run([waited, lost], []) == [str(lost)]
    assert causes.of_run([waited], []) == [str(waited)]


def test_each_cause_is_printed_once() -> None:
    def fail(shell: Shell) -> bytes:
        cause = "Connection refused" if shell.node.index == 2 else "Permission denied"
        return shell.run(f"echo 'me@{shell.node.name}: {cause}' >&2; exit 255\n")

    nodes = [Node(index, "server" if index < 2 else "client", Host(f"node{index}")) for index in range(4)]
    with pytest.raises(SshFailed) as error:
        on_all([Shell(node, HERE.argv) for node in nodes], fail)
    denied, cure, others, refused, _ = str(error.value).splitlines()
    assert denied.startswith("node0 ") and "ssh -A" in cure and refused.startswith("node2 ")
    assert others == "The same happened on node1, node3."


@pytest.mark.parametrize(
    ("complaint", "cure"),
    [
        ("Permission denied (publickey).", "log in again with `ssh -A`"),
        ("REMOTE HOST IDENTIFICATION HAS CHANGED! Host key verification failed.", "`ssh-keygen -R '[far]:2201'`"),
        ("Host key verification failed.", "accept it with `ssh -p 2201 far`"),
        ("kex_exchange_identification: read: Connection reset by peer", "any jump host are up, and `MaxStartups`"),
        ("Connection refused", "check the node's name and ssh port"),
    ],
)
def test_an_ssh_failure_has_its_own_cure(complaint: str, cure: str) -> None:
    shell = Shell(Node(2, "client", Host("far", ssh_port=2201)), ("bash", "-s"))
    with pytest.raises(LaunchError) as error:
        shell.run(f"echo '{complaint}' >&2; exit 255\n")
    first, second = str(error.value).splitlines()
    assert first == f"node2 (client on far): ssh failed: {complaint}" and cure in second


def test_a_silent_node_times_out() -> None:
    with pytest.raises(LaunchError, match="no answer within 1 s"):
        HERE.run("exec tail -f /dev/null\n", timeout_secs=1)


def test_a_relative_temporary_directory_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BATCHKV_TMPDIR", "scratch")
    with pytest.raises(UsageError, match="BATCHKV_TMPDIR is 'scratch', but must be an absolute path"):
        temp_directory.path()


def test_a_missing_store_shows_the_path() -> None:
    shell = behind("PATH=/usr/bin:/bin")
    preflight.require_program(shell, "absent-server", "ls")
    with pytest.raises(UsageError, match=r"absent-server is not in the PATH .*\(/usr/bin:/bin\)"):
        preflight.require_program(shell, "absent-server")
