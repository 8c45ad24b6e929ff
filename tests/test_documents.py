"""Every command in README.md, docs/, ARCHITECTURE.md and the texts of --help works.

The test takes the commands out of the documents and runs them with small values: addresses of this machine,
few records, short times. Their flags stay. A command that the test does not know fails it.
test_readme.py has README's runs and studies, which keep their default load.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from threading import Timer

import pytest
from documents import BY_HAND, DOCUMENTS, commands, fenced_block, readme_runs
from source_trees import packages
from support import BY_COUNT, CHECKOUT, NAMES, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent

from bench.launcher.command_line.arguments import parse
from bench.launcher.command_line.flags import window_secs
from bench.launcher.deployments import kinds
from bench.launcher.faults import events
from bench.launcher.machines.preflight import local_ports
from bench.launcher.study.main import OWN_FLAGS

pytestmark = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)

# The servers in the documents: 10.10.1.1:8080 or kv1:8080, and so on.
SERVER = re.compile(r"(?:10\.10\.1\.|kv)([1-4]):8080")
# Small values for a run that takes seconds; if a flag is given twice, the last one counts.
SMALL = (*BY_COUNT, "--records", "1000", "--tasks", "2", "--batch-size", "64")


def run(*words: object, code: int = 0, cwd: Path = CHECKOUT) -> str:
    done = subprocess.run(
        [str(word) for word in words],
        capture_output=True,
        text=True,
        errors="replace",  # values are bytes
        timeout=RUN_SECS_MAX,
        check=False,
        cwd=cwd,
    )
    assert done.returncode == code, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout


@cache
def help_text(*words: object) -> str:
    return run(*words, "--help")


def with_example(command: str) -> str:
    return command.replace("mine.toml", "examples/go-store/store.toml").replace("raft.toml", "etcd-replicated")


def cluster(command: str, tmp_path: Path) -> None:
    """A small run with the programs that are built."""
    words = [str(tmp_path / "data") if word == "DIR" else word for word in shlex.split(with_example(command))[1:]]
    if "--help" in words:
        run("./run-cluster.sh", *words)
        return
    if "--bin-dir" in words:
        at = words.index("--bin-dir")
        del words[at : at + 2]
    if "--hosts-file" in words:
        hosts = tmp_path / "nodes"
        hosts.write_text("a\nb\n")
        run("./run-cluster.sh", "--hosts-file", hosts, "--list-nodes")
        return
    if "--event" in words:
        # tests/test_launch_events.py executes events; here they are only checked.
        config = parse(words)
        events.check_each(config.events, kinds.choose(config).event_refusal)
        events.check_nodes(config.events, config.servers or config.replicas or 1, 1, config.isolate)
        events.check_window(config.events, window_secs(config))
        return
    if {"--store", "--target", "--hosts"} & set(words):
        # tests/test_own_store.py makes such runs.
        check_flags(PROGRAMS / "batchkv-client", *(word for flag in parse(words).passed_on for word in flag))
        return
    # This machine is small: one server and one client, unless the run needs a cluster.
    if "--replicas" not in words:
        words = ["1" if re.fullmatch(r"\d", word) else word for word in words]
    fixed = ("--local", "--no-plots", "--bin-dir", str(PROGRAMS), "--logs", str(tmp_path / "logs"))
    run("./run-cluster.sh", *words, *fixed, *SMALL)


def cluster_as_root(command: str, tmp_path: Path) -> None:
    """Only events and the testbed need root. Their flags are checked; tests/test_deployments.py runs the testbed."""
    if "--testbed" in command:
        assert parse(shlex.split(command)[2:]).testbed
        return
    assert "--event" in command
    cluster(command.removeprefix("sudo "), tmp_path)


def study(command: str, tmp_path: Path) -> None:
    """The plan of a study: the program parses all flags and executes no run."""
    words = shlex.split(with_example(command))[1:]
    (tmp_path / "study.toml").write_text(configurations()["study.toml"])
    (tmp_path / "nodes").write_text("a\nb\n")
    if words[0] in ("report", "--help"):
        run("./run-study.sh", *words, "--studies", tmp_path, code=int(words[0] == "report"))
        return
    said = run(CHECKOUT / "run-study.sh", "--dry-run", *words, cwd=tmp_path)
    assert said.startswith("./run-cluster.sh ")


def study_in_turns(command: str, _tmp_path: Path) -> None:
    """The command exists and has these flags; tests/test_study_named.py runs it."""
    words = shlex.split(command.partition(" -- ")[0])
    text = help_text(*words[:2])
    assert [word for word in words if word.startswith("--") and " " not in word and word not in text] == []


def program(command: str, _tmp_path: Path) -> None:
    """The program checks its flags and does nothing else."""
    words = shlex.split(command)
    check_flags(PROGRAMS / words[0], *words[1:])


def check_flags(*words: object) -> None:
    """The flags are valid. The files that they name, such as certificates, need not be on this machine."""
    done = subprocess.run([*map(str, words), "--check"], capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 0 or (done.returncode == 1 and "No such file" in done.stderr), f"{words}: {done.stderr}"


def subcommand(command: str, _tmp_path: Path) -> None:
    """The subcommand exists and has these flags; other tests run it."""
    name, *words = shlex.split(command)
    if words[0] == "--hosts":
        words = words[2:]
    text = help_text(PROGRAMS / name, words[0])
    assert [word for word in words if word.startswith("--") and word not in text] == []


def measurement(command: str, _tmp_path: Path) -> None:
    """The script exists and has these flags."""
    script, *words = shlex.split(command)
    text = help_text(script)
    assert [word for word in words if word.startswith("--") and word not in text] == []


def crate(command: str, _tmp_path: Path) -> None:
    """The crate is there; tests/test_release.py compiles programs with it."""
    assert shlex.split(command)[2] in packages(CHECKOUT)


def installed_run(command: str, _tmp_path: Path) -> None:
    """The launcher has these flags; tests/test_package.py makes the runs."""
    assert parse(shlex.split(command)[2:]).passed_on == ()


def ignored(_command: str, _tmp_path: Path) -> None:
    """A command that this test's own caller or another test executes."""


# The function that executes each command: the longest matching prefix decides.
KNOWN = {
    "cargo add": crate,
    "cargo add tokio": ignored,
    "cargo install --locked": ignored,  # tests/test_crates.py
    **dict.fromkeys(("pip install git+URL", "batchkv --version", "batchkv report logs/latest"), ignored),  # tests/test_package.py
    "batchkv example": ignored,  # tests/test_package.py
    "batchkv run": installed_run,
    "batchkv check": lambda command, tmp_path: study_in_turns(command.replace("batchkv", "./run-study.sh"), tmp_path),
    "batchkv study": lambda command, tmp_path: study(command.removeprefix("batchkv "), tmp_path),
    "./run-cluster.sh": cluster,
    "sudo ./run-cluster.sh": cluster_as_root,
    "./run-study.sh": study,
    "sudo ./run-study.sh": lambda command, tmp_path: study(command.removeprefix("sudo "), tmp_path),
    **{f"./run-study.sh {name}": study_in_turns for name in OWN_FLAGS},
    "./run-study.sh durability": lambda *_: help_text("./run-study.sh", "durability"),
    "./test.sh": lambda *_: help_text("./test.sh"),
    "bench/": measurement,
    "env CGO_ENABLED=0 go build": ignored,  # tests/test_own_store.py
    "env -C examples/go-bridge": ignored,  # tests/test_bridge.py
    "cargo bench": ignored,
    "cargo build": ignored,  # tests/test_first_run.py
    "cargo doc": ignored,  # test.sh
    "cargo run": ignored,  # test.sh builds them
    "cargo test": ignored,  # test.sh
    **dict.fromkeys(BY_HAND, ignored),  # test_a_page_by_hand
    "batchkv-server": program,
    "batchkv-server --config": ignored,  # test_configuration_files_are_valid
    "batchkv-client": subcommand,
    "batchkv-client --": program,
    "batchkv-client rules": lambda *_: run(PROGRAMS / "batchkv-client", "rules"),
    "batchkv-client verify-workload": lambda *_: run(
        PROGRAMS / "batchkv-client", "verify-workload", "--records", "1000"
    ),
    "batchkv-admin": subcommand,
    "batchkv-admin user": lambda command, _: help_text(PROGRAMS / "batchkv-admin", *shlex.split(command)[1:3]),
    "batchkv-admin --help": lambda *_: help_text(PROGRAMS / "batchkv-admin"),
    "batchkv-bench": subcommand,
    "target/release/batchkv-bench ceilings": lambda *_: help_text(PROGRAMS / "batchkv-bench"),
    ".venv/bin/python -m plots.report": lambda *_: help_text(".venv/bin/python", "-m", "plots.report"),
    ".venv/bin/python -m bench.grpc_batches": lambda command, _: help_text(*shlex.split(command)),
    ".venv/bin/python -m pytest": ignored,
    ".venv/bin/python tests/restarts.py": lambda *_: help_text(".venv/bin/python", "tests/restarts.py"),
    ".venv/bin/python tests/planted_bugs.py": lambda *_: help_text(".venv/bin/python", "tests/planted_bugs.py"),
    ".venv/bin/python tests/soak.py": lambda *_: help_text(".venv/bin/python", "tests/soak.py"),
    ".venv/bin/python tests/sentinel_pauses.py": lambda *_: help_text(".venv/bin/python", "tests/sentinel_pauses.py"),
    ".venv/bin/python tests/nemesis.py": lambda *_: help_text(".venv/bin/python", "tests/nemesis.py"),
}


def is_slow(command: str) -> bool:
    """Whether the test of a command makes a real run."""
    return command.startswith("./run-cluster.sh") and not {"--event", "--help", "--hosts-file"} & set(command.split())


@pytest.mark.parametrize(
    "command", [pytest.param(each, marks=[pytest.mark.full] if is_slow(each) else []) for each in commands() if each not in readme_runs()]
)
def test_a_command_of_the_documents_works(command: str, tmp_path: Path) -> None:
    execute(command, tmp_path)


def execute(command: str, tmp_path: Path) -> None:
    known = [start for start in KNOWN if command.startswith(start)]
    assert known, f"no test runs {command!r}: add it to KNOWN"
    KNOWN[max(known, key=len)](command, tmp_path)


def test_the_manual_has_the_table_of_rules() -> None:
    table = run(PROGRAMS / "batchkv-client", "rules").strip()
    assert "`link-full`" in table
    assert table in (CHECKOUT / "docs/results.md").read_text(encoding="utf-8")


def test_the_documents_have_commands() -> None:
    assert len(commands()) > 15


def by_hand(name: str) -> list[str]:
    """The lines of a page that start and use servers, in their order."""
    return [line for line in commands([name]) if line.startswith(BY_HAND)]


@pytest.mark.parametrize("name", [name for name in DOCUMENTS if by_hand(name)])
@pytest.mark.full
def test_a_page_by_hand(name: str, tmp_path: Path) -> None:
    """Executes the page's lines in their order; servers on consecutive lines start together."""
    ports = local_ports(4)
    (tmp_path / "nodes").write_text("nobody@127.0.0.9\n")
    stored: dict[str, str] = {}
    with ExitStack() as running:
        starting: list[subprocess.Popen[str]] = []
        for line in by_hand(name):
            words = _here(shlex.split(line), ports, tmp_path)
            if "batchkv-server" in words[0]:
                starting += [running.enter_context(server(each)) for each in _each_server(words, tmp_path)]
                continue
            while starting:
                _wait_until_ready(starting.pop())
            if "autoscale" in words:
                assert _first_line([*words, "--dry-run"]).startswith("3 servers")
                continue
            said = run(*words)
            if "put" in words:
                key, value = words[words.index("put") + 1 :][:2]
                stored[key] = value
            elif "get" in words:
                key = words[words.index("get") + 1]
                assert said == stored.get(key, said)


@pytest.mark.full
def test_three_members_on_one_machine(tmp_path: Path) -> None:
    ports = local_ports(3)
    lines = re.sub(r":808(\d)", lambda found: f":{ports[int(found[1]) - 1]}", fenced_block("docs/cluster.md", "sh"))
    script = f"set -e\ntrap 'kill -KILL $(jobs -pr)' EXIT\n{lines}"
    assert "apple" in run("env", f"PATH={PROGRAMS}:{os.environ['PATH']}", "bash", "-c", script, cwd=tmp_path)


def _here(words: list[str], ports: list[int], tmp_path: Path) -> list[str]:
    """A line of the documents with this machine's programs and addresses, and small values."""
    flag = "--listen" if "server" in words[0] else "--hosts"
    if flag not in words:
        words += [flag, "kv1:8080"]
    if "--output" in words:
        words[words.index("--output") + 1] = str(tmp_path / "results")
        words += SMALL
    words = [SERVER.sub(lambda found: f"127.0.0.1:{ports[int(found[1]) - 1]}", word) for word in words]
    words = [word.replace("ssh:nodes", f"ssh:{tmp_path}/nodes") for word in words]
    return [words[0].replace("target/release", str(PROGRAMS)), *words[1:]]


def _each_server(words: list[str], tmp_path: Path) -> Iterator[list[str]]:
    """A line that a user types on each machine of --join, with that machine's own address."""
    if "--advertise" not in words:
        yield words
        return
    own = words[words.index("--advertise") + 1]
    all_servers = words[words.index("--join") + 1].split(",")
    for address in all_servers if own in all_servers else [own]:
        values = {"--advertise": address, "--listen": address, "--data-dir": str(tmp_path / address)}
        yield [values.get(flag, word) for flag, word in zip(["", *words], words, strict=False)]


@contextmanager
def server(words: list[str]) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(words, cwd=CHECKOUT, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.terminate()
            process.communicate(timeout=RUN_SECS_MAX)


def _wait_until_ready(process: subprocess.Popen[str]) -> None:
    """Ends a server that is not ready in time, so that the test fails and does not hang."""
    late = Timer(RUN_SECS_MAX, process.kill)
    late.start()
    is_ready = any(line.startswith("ready ") for line in process.stdout)
    late.cancel()
    assert is_ready, process.args


def _first_line(words: list[str]) -> str:
    """The first line of a program that runs until it is stopped."""
    with subprocess.Popen(words, cwd=CHECKOUT, stdout=subprocess.PIPE, text=True) as process:
        said = process.stdout.readline()
        process.terminate()
    return said


@pytest.mark.parametrize("order", ["{flag} get 7", "get 7 {flag}", "get {flag} 7"])
def test_flags_may_stand_before_a_subcommand_or_after_it(order: str) -> None:
    (port,) = local_ports(1)
    with server([str(PROGRAMS / "batchkv-server"), "--listen", f"127.0.0.1:{port}"]) as process:
        _wait_until_ready(process)
        flag = f"--hosts 127.0.0.1:{port}"
        client = PROGRAMS / "batchkv-client"
        run(client, "put", "7", "seven", *flag.split())
        assert run(client, *order.format(flag=flag).split()) == "seven"


def test_commands_within_help_work(tmp_path: Path) -> None:
    """The commands in help texts: `batchkv-client --help explains them` in the launcher's, and the example in the
    study's.
    """
    said = help_text("./run-cluster.sh")
    assert re.findall(r"(batchkv-\w+ --\w+) explains", said) == ["batchkv-client --help"]
    program("batchkv-client --help", tmp_path)
    said = help_text("./run-study.sh")
    (example,) = re.findall(r"Any grid: (.*)", said)
    study(f"./run-study.sh {example}", tmp_path)


def configurations() -> dict[str, str]:
    """The documents' configuration files, by the name in their first line."""
    texts = [(CHECKOUT / name).read_text(encoding="utf-8") for name in DOCUMENTS]
    blocks = re.findall(r"^```toml\n(# (\S+\.toml)\b.*?)^```", "".join(texts), re.DOTALL | re.MULTILINE)
    return {name: text for text, name in blocks}


def test_configuration_files_are_valid(tmp_path: Path) -> None:
    found = configurations()
    assert sorted(found) == ["raft.toml", "run.toml", "server.toml", "study.toml"]
    for name, text in found.items():
        (tmp_path / name).write_text(text)
    # This machine may have a public address.
    check_flags(PROGRAMS / "batchkv-server", "--config", tmp_path / "server.toml", "--allow-public")
    run("./run-cluster.sh", "--config", tmp_path / "run.toml", "--local", "--list-nodes")
    assert parse(["--store", str(tmp_path / "raft.toml")]).replication.members == 3


def test_flags_of_the_documents_exist(tmp_path: Path) -> None:
    assert unknown_flags([CHECKOUT / name for name in DOCUMENTS], tmp_path) == {}


def unknown_flags(documents: list[Path], tmp_path: Path) -> dict[str, set[str]]:
    """For each document, the flags at the start of a code span that no program or script has. `tmp_path` must be empty."""
    for name in NAMES:
        if name != "bench":
            run(PROGRAMS / f"batchkv-{name}", "man", tmp_path)
    texts = [page.read_text().replace("\\-", "-") for page in tmp_path.iterdir()]
    texts += [help_text(script) for script in ("./run-cluster.sh", "./run-study.sh", "./test.sh")]
    texts += [help_text("./run-study.sh", command) for command in OWN_FLAGS]
    texts.append(help_text(PROGRAMS / "batchkv-bench", "library-load"))
    known = set(re.findall(r"--[a-z][a-z-]+", " ".join(texts)))
    # Each switch has its opposite.
    known |= {flag.replace("--", "--no-", 1) for flag in known}
    unknown = {path.name: set(re.findall(r"`(--[a-z][a-z-]+)", path.read_text(encoding="utf-8"))) - known for path in documents}
    return {name: flags for name, flags in unknown.items() if flags}
