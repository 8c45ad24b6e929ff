"""Keeps the released import paths working. All their modules were directly in bench/launcher/ or in its study/."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType

PACKAGE = "bench.launcher"
# The old modules in each folder. `old=a+b` has become these modules; a name with a dot starts at PACKAGE.
FOLDERS = {
    "common": "errors terminal status_line signals installation passwords text_file config_file sudo_user",
    "programs": "tools=tools+queries",
    "machines": "nodes shell scripts ssh_masters causes preflight hardware temp_directory testbeds certificates",
    "supervision": "supervisor seconds=seconds+machines.scripts live_view=live_view+faults.event_lines",
    "faults": "events event_runner event_impact isolation node_links connections root_shell",
    "other_stores": "store_description known_stores store_files",
    "command_line": "arguments usage properties flags unknown_flags",
    "deployments": "placement cluster=cluster_admin replica_set",
    "result_files": "results run_record calibration projection",
    "run": "command kubernetes stateful_set launch=launch+preparation "
    "session=session+deployments.cluster+deployments.servers+supervision.supervisor "
    "plan=plan+programs.names+machines.site+machines.certificates+supervision.program+deployments.cluster"
    "+deployments.placement+deployments.replicated_store",
    "study.engine": "usage turns_parser=options outcome logout time_estimate runner=runner+execution measurement "
    "overwrite=measurement progress=progress+study.grid_studies.point_texts turns_commands=study.main",
    "study.analysis": "description=description+common.flag_words default_load metrics intervals report "
    "turns_page=turns_page+study.engine.series_dir programs=programs.digests",
    "study.grid_studies": "arguments=arguments+study.engine.options axes plan presets labels other_stores tables "
    "course study_dir",
    "study.compare_study": "compare=compare+sides+conclusion comparison interleaved saved_results time_slices",
    "study.knee_study": "knee=knee+knee_texts+knee_search knee_search closed_loop",
    "study.stores_study": "stores=stores+stores_page store_catalog store_forms store_nodes store_run store_tables "
    "faults servers",
    "study.cluster_studies": "replication_cost idle",
}


def successors() -> dict[str, list[str]]:
    """The modules that have the names of each old one."""
    found = {}
    for folder, entries in FOLDERS.items():
        parent = f"{PACKAGE}.study" if folder.startswith("study.") else PACKAGE
        for entry in entries.split():
            old, _, new = entry.partition("=")
            paths = [name if "." in name else f"{folder}.{name}" for name in (new or old).split("+")]
            found[f"{parent}.{old}"] = [f"{PACKAGE}.{path}" for path in paths]
    return found


SUCCESSORS = successors()


class OldModule(ModuleType):
    """Has the names of its successors. A script that replaces a constant also replaces it there."""

    def __setattr__(self, name: str, value: object) -> None:
        super().__setattr__(name, value)
        for module in map(import_module, () if name.startswith("__") else SUCCESSORS[self.__name__]):
            if hasattr(module, name):
                setattr(module, name, value)


class Importer:
    """Python's finder and loader for the old paths."""

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in SUCCESSORS else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        return OldModule(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        for successor in map(import_module, reversed(SUCCESSORS[module.__name__])):
            vars(module).update({name: value for name, value in vars(successor).items() if not name.startswith("__")})
        old_names = import_module(f"{PACKAGE}.old_names").NAMES
        vars(module).update(old_names.get(module.__name__.removeprefix(f"{PACKAGE}."), {}))

    def get_code(self, name: str) -> CodeType:
        """For `python -m`."""
        return compile(f"import runpy; runpy.run_module({SUCCESSORS[name][0]!r}, run_name='__main__')", name, "exec")


def install() -> None:
    sys.meta_path.append(Importer())
