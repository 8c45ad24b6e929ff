"""The study `check` finds planted bugs, and accuses no correct store. planted_bugs.py repeats all bugs."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import test_ssh
from planted_bugs import BUGS, STORES, description, single_store, try_load, try_variant
from support import CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, Launcher, programs_absent
from user_shell import UserShell

from bench.launcher.faults import user_namespace
from bench.launcher.study.check_study.results import BUG, NOT_TRIED, PASSED

MISSING = [name for name in ("redis-server", "etcd") if not shutil.which(name)]
pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT),
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {MISSING}"),
]
experiment = test_ssh.experiment
cuts = pytest.mark.skipif(user_namespace.obstacle() is not None, reason=str(user_namespace.obstacle()))
LOAD = ("--workload", "A", "--records", "8", "--rate", "200", "--warmup-secs", "0")


def has_stale_member(run: Path) -> bool:
    """Whether the summary has the readers' finding. The printed text may lack it, if the load's own gets were stale too."""
    findings = json.loads((run / "summary.json").read_text())["findings"]
    return any(it["rule"] == "stale-members" and it["reason"].startswith("A member must refuse a get") for it in findings)


@pytest.mark.parametrize(
    ("bug", "words"),
    [
        ("cache-of-connection", "Each operation must take effect once"),
        ("evicts-silently", "the audit found nothing"),
        ("crash-when-large", "exit code 3"),
        ("cuts-keys", "must keep different keys apart"),
        ("keeps-old-tail", "extra bytes"),
        ("delete-uncovers-old-value", "must"),
        ("expires-early", "found nothing"),
        ("buffers-log", "found nothing"),
        pytest.param("reply-before-commit", "must", marks=[cuts, pytest.mark.deployments]),
        pytest.param("followers-skip-deletes", "must", marks=pytest.mark.deployments),
    ],
)
def test_a_load_finds_its_bug(bug: str, words: str, tmp_path: Path) -> None:
    result = try_variant(bug, BUGS[bug], tmp_path, PROGRAMS)
    assert result.status == BUG and words in result.text, result.text


@pytest.mark.parametrize(
    "bug",
    [
        "followers-read-their-copy",
        pytest.param("leader-reads-its-copy", marks=[cuts, pytest.mark.deployments]),
        pytest.param("finds-nothing-without-leader", marks=[cuts, pytest.mark.deployments]),
    ],
)
def test_the_readers_find_a_stale_member(bug: str, tmp_path: Path) -> None:
    result = try_variant(bug, BUGS[bug], tmp_path, PROGRAMS)
    assert result.status == BUG and " at member " in result.text, result.text
    assert has_stale_member(tmp_path / "logs/latest")


@pytest.mark.parametrize(("style", "load"), [(style, load) for style, loads in single_store.STYLES.items() for load in loads])
def test_an_open_refusal_is_no_bug(style: str, load: str, tmp_path: Path) -> None:
    result = try_variant(style, load, tmp_path, PROGRAMS)
    assert result.status == NOT_TRIED and "ERR" in result.text, result.text


@pytest.mark.deployments
def test_members_that_are_full_have_no_bug(tmp_path: Path) -> None:
    result = try_variant("refuses-many-records", "growth", tmp_path, PROGRAMS)
    assert result.status == NOT_TRIED and "is full" in result.text, result.text


def test_the_printed_command_repeats_a_bug_and_its_report_shows_it(shell: UserShell, tmp_path: Path) -> None:
    store = description(tmp_path, is_replicated=False, variant="cache-of-connection")
    said = shell.study("check", store, "--on-failure", "stop", "--no-report", codes=(1,))
    assert "Not tried: races, " in said and said.endswith("A bug showed in: contract.\n"), said
    command = shlex.split(said.partition("repeat: ")[2].partition("\n")[0])
    repeated = shell.run(*command, "--logs", shell.logs, codes=(1,))
    assert "violation   these operations on key" in repeated
    page = (shell.logs / "latest/report.html").read_text()
    assert page.index('alt="The violation"') < page.index('id="pictures"')


def test_a_store_that_does_not_start_is_not_checked(shell: UserShell, tmp_path: Path) -> None:
    store = description(tmp_path, is_replicated=False, variant="no-such-variant")
    assert "AssertionError: no-such-variant" in shell.study("check", store, codes=(2,))


def try_on_own_disk(mount_flags: str, load: str, store: Path, members: int, tmp_path: Path) -> str:
    """The printed result of a load whose {dir} is on a new file system."""
    (disk := tmp_path / "disk").mkdir()
    script = (
        "import pathlib, planted_bugs\n"
        f"logs, programs = pathlib.Path('{tmp_path}/logs'), pathlib.Path('{PROGRAMS}')\n"
        f"print(planted_bugs.try_load('{load}', ['--store', '{store}'], {members}, logs, programs))"
    )
    mounted = f"mount {mount_flags} none {disk} && BATCHKV_TMPDIR={disk} {shlex.join([sys.executable, '-c', script])}"
    command = ["unshare", "--map-root-user", "--mount", "sh", "-c", mounted]
    done = subprocess.run(command, capture_output=True, text=True, cwd=CHECKOUT / "tests", timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@cuts
def test_a_store_whose_disk_fills_has_no_bug(tmp_path: Path) -> None:
    said = try_on_own_disk("-t tmpfs -o size=5m", "long-values", description(tmp_path, is_replicated=False), 1, tmp_path)
    assert NOT_TRIED in said and "the disk is full" in said, said


@cuts
def test_the_full_disk_of_members_is_seen_though_none_of_them_ends(tmp_path: Path) -> None:
    store = description(tmp_path, is_replicated=True, variant="refuses-many-records")
    # So small a disk counts as full even while it is empty. The members write nothing to it.
    said = try_on_own_disk("-t tmpfs -o size=512k", "growth", store, 3, tmp_path)
    assert NOT_TRIED in said and "the disk is full" in said, said


@cuts
def test_a_file_system_without_a_size_excuses_no_crash(tmp_path: Path) -> None:
    store = description(tmp_path, is_replicated=False, variant="crash-when-large")
    said = try_on_own_disk("-t ramfs", "growth", store, 1, tmp_path)
    assert BUG in said and "exit code 3" in said, said


@cuts
def test_a_full_disk_ends_the_check_without_a_pass(tmp_path: Path) -> None:
    (disk := tmp_path / "disk").mkdir()
    server = f"head -c 8M /dev/zero >>{disk}/filler && exec {sys.executable} -B {STORES}/single_store.py {{host}} {{dir}}"
    (tmp_path / "mine.toml").write_text(f'protocol = "redis"\ncommand = {json.dumps(["sh", "-c", server])}\n')
    check = f"./run-study.sh check {tmp_path}/mine.toml --bin-dir {PROGRAMS} --studies {disk}"
    command = ["unshare", "--map-root-user", "--mount", "sh", "-c", f"mount -t tmpfs -o size=70m none {disk} && {check}"]
    done = subprocess.run(command, capture_output=True, text=True, cwd=CHECKOUT, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 2 and "free some disk space there" in done.stderr, done.stdout + done.stderr


@pytest.mark.deployments
@cuts
@pytest.mark.parametrize(
    ("store", "untried"),
    [
        ("single", None),
        ("raft", "expiry, kill-all-idle, kill-all-busy"),
        ("etcd-replicated", "expiry"),
        ("batchkv-replicated", None),
    ],
)
def test_a_correct_store_passes(store: str, untried: str | None, shell: UserShell, tmp_path: Path) -> None:
    named = store if store.endswith("-replicated") else description(tmp_path, is_replicated=store == "raft")
    said = shell.study("check", named)
    assert (f"Not tried: {untried}." in said) if untried else ("Not tried" not in said), said
    assert "That is no proof" in said
    assert not list(shell.studies.glob("**/journal-*"))


@pytest.mark.deployments
@pytest.mark.parametrize(("flags", "status"), [("--data-dir {dir}", PASSED), ("", BUG)])
def test_described_members_must_keep_their_writes_when_all_are_killed(flags: str, status: str, tmp_path: Path) -> None:
    cluster = "--listen {peer_host} --resp-listen {host} --cluster --bootstrap --replicas 3 --join {peers}"
    command = f"{PROGRAMS}/batchkv-server {cluster} {flags}"
    (tmp_path / "mine.toml").write_text(f'protocol = "redis"\ncommand = "{command}"\nmembers = 3\ndurable = true\n')
    result = try_load("kill-all-idle", ["--store", str(tmp_path / "mine.toml")], 3, tmp_path / "logs", PROGRAMS)
    assert result.status == status, result.text


@pytest.mark.deployments
@cuts
def test_asynchronous_redis_loses_writes_in_a_cut(tmp_path: Path) -> None:
    words = ["--store", "redis-replicated-async", "--down-after-ms", "1000"]
    assert try_load("cut", words, 3, tmp_path, PROGRAMS).status == BUG
    assert json.loads((tmp_path / "latest/summary.json").read_text())["audit"]["lost"] > 0


def test_etcd_outlasts_the_kill_of_its_leader(real: Launcher) -> None:
    done = real.run("--local", "--no-plots", "--store", "etcd-replicated", *LOAD, "--secs", "3", "--event", "1s kill leader")
    summary = json.loads((real.latest / "summary.json").read_text())
    assert (done.returncode, summary["audit"]["lost"]) == (0, 0), done.stdout + done.stderr
    (event,) = summary["events"]
    assert event["outage_secs"] > 0 and event["silence_limit_secs"] == 1
    assert "outage      1s kill leader: " in done.stdout
    assert all(member["answered"] for member in summary["member_reads"]["members"])
    assert summary["store"]["members"] == "3"


@cuts
def test_links_are_cut_without_root(real: Launcher, tmp_path: Path) -> None:
    as_user = ["unshare", "--map-user=1000", "--map-group=1000"] if os.geteuid() == 0 else []
    store = description(tmp_path, is_replicated=True, variant="no-roles")
    words = ("--local", "--no-plots", "--isolate", "--store", str(store), *LOAD, "--secs", "2", "--event", "0 cut 2|rest 1s")
    done = subprocess.run([*as_user, *real.command(*words)], capture_output=True, text=True, cwd=CHECKOUT, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 0 and "event       0 cut 2|rest 1s" in done.stdout, done.stdout + done.stderr


@pytest.mark.deployments
@pytest.mark.xdist_group("nodes")
@pytest.mark.parametrize(("variant", "code"), [(None, 0), ("leader-reads-its-copy", 1)])
def test_members_are_cut_over_ssh(
    variant: str | None, code: int, real: Launcher, experiment: test_ssh.Experiment, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    experiment.host(real, monkeypatch)
    store = description(tmp_path, is_replicated=True, variant=variant)
    done = real.run("--store", str(store), *LOAD, "--secs", "12", "--event", "1s cut leader|rest 10s")
    assert done.returncode == code and "event       1s cut" in done.stdout, done.stdout + done.stderr
    assert has_stale_member(real.latest) == bool(variant)
    assert ("verdict     INVALID" in done.stdout) == bool(variant), done.stdout
