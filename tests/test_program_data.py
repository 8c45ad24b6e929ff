"""The programs tell the launcher their settings and failures as data, and the launcher's copy of the defaults agrees with them."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from logged_servers import Servers
from support import BY_COUNT, CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, Launcher, programs_absent, run

from bench.launcher.command_line.arguments import parse
from bench.launcher.common.flag_words import label_of
from bench.launcher.programs import client_defaults, queries
from bench.launcher.study.compare_study.compare import Compare
from bench.launcher.study.engine import options

CLIENT = PROGRAMS / "batchkv-client"
SHORT = ("--records", "1000", *BY_COUNT, "--local", "--no-plots")

pytestmark = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)


def flags_of(program: str) -> dict[str, bool]:
    """Whether each flag in a program's help takes a value."""
    listed = re.findall(r"^(?:  -\w,| {5}) --([\w-]+)( \[?<)?", run(f"batchkv-{program}", "--help"), re.MULTILINE)
    return {name: bool(value) for name, value in listed}


def test_the_client_prints_the_settings_that_its_summary_will_have(real: Launcher) -> None:
    words = ("--records", "1k", "--tasks", "2", "--batch-size", "1k", "--secs", "10m", "--operations", "5000")
    printed = json.loads(run("batchkv-client", *words, "--print-settings"))
    assert real.run(*words, "--local", "--no-plots").returncode == 0
    summary = json.loads((real.logs / "latest/client-node1/summary.json").read_text())
    assert printed["flags"]["secs"] == "600" and printed["workload"] == summary["workload"]
    assert {name for name, value in printed["flags"].items() if summary["flags"][name] != value} <= {
        "hosts",
        "connections",
    }


@pytest.mark.parametrize(
    "line", ["", "--theta 0", "--tasks 2", "--batch-size 8", "--window 2", "--in-flight 999", "--rate 9"]
)
def test_the_predicted_settings_are_the_clients(line: str) -> None:
    asked = queries.client_settings(CLIENT, line.split())
    predicted = client_defaults.settings(label_of(line.split()))
    names = ["secs", "warmup-secs", "seed", "default-load"]
    if "default-load" not in asked and "rate" not in asked:
        names += client_defaults.STANDARD_JOB
    assert [predicted.get(name) for name in names] == [asked.get(name) for name in names]


@pytest.mark.parametrize("program", ["client", "server"])
def test_a_study_passes_each_flag_on_with_its_value(program: str) -> None:
    for name, has_value in flags_of(program).items():
        # No run takes the last three from its user.
        if f"--{name}" not in (*options.COMMON, "--version", "--shards", "--client"):
            expected = ([], [f"--{name}", "word"]) if has_value else (["word"], [f"--{name}"])
            assert options.split([f"--{name}", "word"], options.COMMON | Compare.own_flags)[1:] == expected


@pytest.mark.parametrize("program", ["client", "server"])
@pytest.mark.parametrize(("words", "kind"), [(["--frob"], "unknown-flag"), (["--threads", "0"], "usage")])
def test_a_refusal_has_a_kind_only_on_request(program: str, words: list[str], kind: str) -> None:
    command = [PROGRAMS / f"batchkv-{program}", *words]
    assert subprocess.run(command, capture_output=True, check=False).stdout == b""
    done = subprocess.run(command, capture_output=True, text=True, check=False, env={queries.FAILURE_VARIABLE: "1"})
    failure = queries.failure_of(done.stdout)
    assert failure["kind"] == kind and words[0] in failure["message"]


def test_failures_have_their_kinds_in_the_record(real: Launcher, servers: Servers) -> None:
    def failure(*words: str) -> dict:
        real.run(*SHORT, *words)
        (found,) = json.loads((real.logs / "latest/run.json").read_text())["failures"]
        assert queries.FAILURE_MARK not in next((real.logs / "latest").glob("kvsclient-*.log")).read_text()
        return found

    server = servers.start()
    server.ask("SET", "17", "seventeen")
    refused = failure("--servers", "0", "--hosts", server.host)
    assert (
        refused["kind"] == "overwrite-refused"
        and refused["finding"].endswith("'17'")
        and "--overwrite" in refused["cure"]
    )
    full = failure("--max-memory", "8MiB", "--records", "1000000")
    assert full["kind"] == "failed" and "load fewer records" in full["message"]


def test_an_event_is_checked_against_the_clients_own_window(real: Launcher) -> None:
    done = real.run("--local", "--secs", "1m", "--event", "70s kill 0")
    assert done.returncode == 2 and "the measured window is over after 60 s" in done.stderr


def test_a_second_merge_changes_nothing(real: Launcher) -> None:
    assert real.run(*SHORT, "--max-memory", "1GiB").returncode == 0
    before = json.loads((real.logs / "latest/summary.json").read_text())
    run("batchkv-client", "merge", real.logs / "latest")
    assert before["server_args"] == ["--max-memory", "1GiB"] and before["bottleneck"]["client_limits"]
    assert json.loads((real.logs / "latest/summary.json").read_text()) == before


@pytest.mark.parametrize(
    "study", ["stores batchkv batchkv-resp", "compare '--keys user' '--theta 0'", "knee --p99 1s", "sweep tasks=1,2"]
)
def test_a_wrong_flag_ends_a_study_with_one_message(study: str, tmp_path: Path) -> None:
    command = [CHECKOUT / "run-study.sh", *shlex.split(study), "--bin-dir", PROGRAMS, "--studies", tmp_path, "--local"]
    done = subprocess.run(
        [*command, "--recrods", "100"], capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False
    )
    (message,) = done.stderr.splitlines()
    assert done.returncode == 2 and "the nearest flag is --records" in message


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16", "latin-1"])
def test_launcher_and_client_read_the_same_properties_from_a_file(tmp_path: Path, encoding: str) -> None:
    """The launcher parses the file itself, because a dry run and a run on Kubernetes have no client on this machine."""
    file = tmp_path / "workload"
    text = "# café\\\r\nrecordcount : 1\\\r\n  234\r  ! fieldcount=7\nfield\\u006cength\t17 \nthreadcount=3\nthreadcount = 5\\"
    file.write_bytes(text.encode(encoding))
    from_file = json.loads(run("batchkv-client", "-P", file, *queries.PRINT_SETTINGS))
    assert "over 1234 records" in from_file["workload"]["line"]
    assert json.loads(run("batchkv-client", *parse(["-P", str(file)]).client_args, *queries.PRINT_SETTINGS)) == from_file
