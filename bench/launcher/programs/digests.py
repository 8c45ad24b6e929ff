"""The identity of batchkv's programs. A commit does not give it: all debug builds, and all edits of a commit, report the same one."""

from __future__ import annotations

import hashlib
from functools import lru_cache
from pathlib import Path

from bench.launcher.programs.names import CLIENT_BINARY, SERVER_BINARY


def digests(directory: Path | None) -> dict[str, str]:
    """The start of the SHA-256 of the client and of the server, as far as the directory has them."""
    paths = {"client": directory / CLIENT_BINARY, "server": directory / SERVER_BINARY} if directory else {}
    return {role: _digest(path, path.stat().st_ino, path.stat().st_ctime_ns) for role, path in paths.items() if path.is_file()}


@lru_cache
def _digest(path: Path, _inode: int, _changed_nanos: int) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()[:12]
