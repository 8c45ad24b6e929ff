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
    "programs": "tools",
    "machines": "nodes shell scripts ssh_masters causes preflight hardware temp_directory testbeds certificates",
    "supervision": "supervisor seconds live_view",
    "faults": "events event_runner event_impact isolation node_links connections root_shell",
    "other_stores": "store_description known_stores store_files",
    "command_line": "arguments usage properties flags unknown_flags",
    "deployments": "placement cluster=cluster_admin replica_set",
    "result_files": "results run_record calibration projection",
    "run": "command launch plan session kubernetes stateful_set",
    "study.engine": "runner outcome progress logout time_estimate usage measurement overwrite turns_parser",
    "study.analysis": "description default_load metrics intervals report turns_page programs=programs.digests",
    "study.grid_studies": "arguments axes plan presets labels other_stores study_dir tables course",
    "study.compare_study": "compare comparison interleaved saved_results time_slices",
    "study.knee_study": "knee knee_search closed_loop",
    "study.stores_study": "stores store_catalog store_forms store_nodes store_run store_tables faults servers",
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
    """Reads and writes the names of its successors, so a script that replaces a constant still has an effect."""

    def __dir__(self) -> list[str]:
        return sorted({name for module in _modules(self) for name in dir(module)})

    def __getattr__(self, name: str) -> object:
        if name == "__all__":
            return [each for each in dir(self) if not each.startswith("_")]
        for module in _modules(self):
            if hasattr(module, name):
                return getattr(module, name)
        raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")

    def __setattr__(self, name: str, value: object) -> None:
        owners = [] if name.startswith("__") else [module for module in _modules(self) if hasattr(module, name)]
        for module in owners:
            setattr(module, name, value)
        if not owners:
            super().__setattr__(name, value)


def _modules(old: OldModule) -> list[ModuleType]:
    return [import_module(name) for name in SUCCESSORS[old.__name__]]


class Importer:
    """Python's finder and loader for the old paths."""

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in SUCCESSORS else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        return OldModule(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        """An old module has no code of its own."""

    def get_code(self, name: str) -> CodeType:
        """For `python -m`."""
        return compile(f"import runpy; runpy.run_module({SUCCESSORS[name][0]!r}, run_name='__main__')", name, "exec")


def install() -> None:
    sys.meta_path.append(Importer())
