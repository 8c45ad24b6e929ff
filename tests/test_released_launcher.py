"""Scripts that import the released launcher's modules get the same names and results from today's."""

from __future__ import annotations

import ast
import sys
from importlib import import_module
from pathlib import Path

import pytest
from source_trees import copy_release, output_of

# Inner steps of a run, by their modules in bench.launcher.
GONE = {
    "launch": "find_python",
    "nodes": "TMCC DISCOVERY_SECS discover_cloudlab manifest_nodes tmcc_nodes",
}
# The inner steps of studies, by their modules in bench.launcher.study.
GONE_OF_STUDIES = {
    "compare": "rounds probe measure measure_interleaved parse",
    "knee": "QUOTING_FLAGS RUNS_USUAL Start",
    "main": "study measure_and_conclude measure announce how_to_begin_anew conclude kept executor has_own_launcher "
    "manner",
    "measurement": "SERVER_FAILURE OverwriteRefused parser programs run",
    "outcome": "COMPLAINT_LINES_MAX complaint ssh_failure program_error",
    "overwrite": "REFUSAL WARNING",
    "runner": "T Execute STOPPED INTERRUPTED Manner Signals run_all with_digests with_busy_loops run_here "
    "run_elsewhere",
    "store_nodes": "Machine",
    "store_run": "measure",
    "stores": "parse chosen common_flags",
    "turns_parser": "COLUMNS EXAMPLES TurnsParser",
}
# Calls functions that now ask a Deployment, for each kind of it.
SCRIPT = """
import tempfile
from pathlib import Path
from bench.launcher import arguments, errors, events, flags, kubernetes, launch, placement, plan
from bench.launcher.study import default_load, measurement

def show(function, *given):
    try:
        print(function(*given))
    except errors.UsageError as error:
        print(error)

# The advice in these refusals names the events and stores of its own version.
def show_without_advice(function, *given):
    try:
        print(function(*given))
    except errors.UsageError as error:
        print("refused", str(error).partition(":")[0])

print(flags.WARMUP_SECS_DEFAULT, flags.WINDOW_SECS_DEFAULT, flags.SEED_DEFAULT, sorted(default_load.NAMING))
show(measurement.split, ["a", "--", "--audit"])
kinds = ("", "--replicas 3", "--store redis", "--store redis-replicated", "--store batchkv-resp-replicated")
for words in (*kinds, "--target redis://localhost"):
    config = arguments.parse([*words.split(), "--client-args", "--theta 0"])
    for function in (plan.cluster_replicas, plan.founding_flags, flags.client_flags):
        show(function, config)
    show(flags.server_flags, config, 2)
    show(placement.decide, config, Path(), {})
    if config.store:
        show(plan.target_flags, config.store, ["a:1", "b:2"])
    with tempfile.TemporaryDirectory() as directory:
        launch.keep_deployment(config, placement.Placement(None), Path(directory))
        print(Path(directory, "deployment.json").read_text())
for event in ("1s kill leader", "1s stop 1", "1s stop 5", "1s drain 0", "40s stop 1"):
    config = arguments.parse(["--event", event])
    show_without_advice(events.check_independent, config.events)
    show_without_advice(events.check_of_members, config.events, 3)
    show(kubernetes.check_events, config, 3)
"""

pytestmark = [pytest.mark.full, pytest.mark.interfaces]


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return copy_release(tmp_path_factory.mktemp("release"))


def public_names(source: Path) -> set[str]:
    """The functions, classes and constants that a module defines."""
    names = set()
    for statement in ast.parse(source.read_text(encoding="utf-8")).body:
        if isinstance(statement, (ast.FunctionDef, ast.ClassDef)):
            names.add(statement.name)
        elif isinstance(statement, (ast.Assign, ast.AnnAssign)):
            target = statement.targets[0] if isinstance(statement, ast.Assign) else statement.target
            names |= {node.id for node in ast.walk(target) if isinstance(node, ast.Name)}
    return {name for name in names if not name.startswith("_")}


def test_only_the_listed_names_are_gone(release: Path) -> None:
    missing = {}
    for folder in ("bench/launcher", "bench/launcher/study"):
        for source in (release / folder).glob("[!_]*.py"):
            path = f"{folder.replace('/', '.')}.{source.stem}"
            if names := public_names(source) - set(dir(import_module(path))):
                missing[path] = names
    gone = GONE | {f"study.{module}": names for module, names in GONE_OF_STUDIES.items()}
    assert missing == {f"bench.launcher.{module}": set(names.split()) for module, names in gone.items()}


def test_a_script_prints_the_same_with_both_launchers(release: Path) -> None:
    released = output_of(sys.executable, "-c", SCRIPT, cwd=release)
    assert "--bootstrap" in released and "refused --event '1s kill leader'" in released
    assert output_of(sys.executable, "-c", SCRIPT) == released
