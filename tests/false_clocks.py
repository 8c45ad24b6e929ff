"""Finds libfaketime, which gives a process a false system clock, and removes the files that it leaves."""

from __future__ import annotations

from pathlib import Path

LIBRARY_DIRECTORIES = ("lib/*", "lib", "lib64", "local/lib")


def find_library(name: str) -> Path | None:
    """The library's path, for LD_PRELOAD. Tests avoid the program `faketime`, which fails on the files of killed processes."""
    paths = (path for directory in LIBRARY_DIRECTORIES for path in Path("/usr").glob(f"{directory}/faketime/{name}"))
    return next(paths, None)


def remove_leftovers(pid: int) -> None:
    """The library cannot remove its shared memory if the process is killed."""
    for name in (f"faketime_shm_{pid}", f"sem.faketime_sem_{pid}"):
        Path("/dev/shm", name).unlink(missing_ok=True)
