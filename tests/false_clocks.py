"""Finds libfaketime, which gives a process a false system clock, and removes the files that it leaves."""

from __future__ import annotations

from pathlib import Path


def find_library(name: str) -> Path | None:
    """Tests preload the library themselves. The program `faketime` fails if a killed process with the same id has left its files."""
    return next(Path("/usr/lib").glob(f"*/faketime/{name}"), None)


def remove_leftovers(pid: int) -> None:
    """The library removes its shared memory only if the process ends in order."""
    for name in (f"faketime_shm_{pid}", f"sem.faketime_sem_{pid}"):
        Path("/dev/shm", name).unlink(missing_ok=True)
