"""The runs and studies whose reports and charts the documents show."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError
from bench.launcher.programs import tools
from bench.results.page import Row
from bench.results.section import FOUND_BUG, Data, run_script, run_study

DIRECTORY = installation.SOURCES / "docs" / "pictures"
WIDE_PIXELS = 1000
NARROW_PIXELS = 600


@dataclass(frozen=True)
class Pictures:
    name: str
    sources: Mapping[str, Mapping[str, str]]  # for each command: its pictures' names, and a glob for each among its results

    def commands(self) -> list[str]:
        return list(self.sources)

    def measure(self, programs: Path, files: Path) -> Data:
        here = ["--local", "--bin-dir", str(programs)]
        for command in self.sources:
            script, *words = shlex.split(command)
            if script == "./run-cluster.sh":
                run_script([str(installation.SOURCES / script), *words, *here, "--logs", str(files)])
            elif words[0] == "check":
                store = str(installation.SOURCES / words[1])
                run_study(["check", store, "--studies", str(files), "--bin-dir", str(programs), *words[2:]], codes=(FOUND_BUG,))
            else:
                run_study([words[0], "--studies", str(files), *words[1:], *here])
        patterns = {name: pattern for pictures in self.sources.values() for name, pattern in pictures.items()}
        return {name: str(next(files.glob(pattern), files / pattern)) for name, pattern in patterns.items()}

    def rows(self, data: Data) -> list[Row]:
        if missing := [file for file in data.values() if not Path(file).is_file()]:
            raise LaunchError(f"{missing[0]} was not drawn: see above")
        numbered = enumerate(self.sources.values(), start=1)
        return [{"picture": f"[{name}](../docs/pictures/{name})", "command": str(number)} for number, names in numbered for name in names]


def publish(data: Data, directory: Path = DIRECTORY) -> None:
    for name, file in data.items():
        draw("picture", file, directory / name, WIDE_PIXELS if file.endswith(".html") else NARROW_PIXELS)


def draw(module: str, *arguments: object) -> None:
    """Runs a module of plots/ with the Python that has its packages."""
    command = [str(tools.plot_python()), "-m", f"plots.{module}", *map(str, arguments)]
    if subprocess.run(command, cwd=installation.SOURCES, check=False).returncode != 0:
        raise LaunchError(f"{shlex.join(command)} has failed: see above")
