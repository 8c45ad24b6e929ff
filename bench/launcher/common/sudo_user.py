"""The user who started the launcher with sudo. Builds run as that user, and results belong to that user.

Otherwise root would lack the user's cargo, and later runs without sudo could not write to root's directories.
"""

from __future__ import annotations

import os
import pwd
from pathlib import Path
from typing import Any


def owner_of(path: Path) -> pwd.struct_passwd | None:
    """The user who called sudo, if this process is root's and that user owns `path`."""
    uid = os.environ.get("SUDO_UID", "")
    if os.geteuid() != 0 or not uid.isdigit() or int(uid) == 0:
        return None
    try:
        return pwd.getpwuid(int(uid)) if path.stat().st_uid == int(uid) else None
    except (KeyError, OSError):
        return None


def as_owner_of(path: Path) -> dict[str, Any]:
    """The arguments with which `subprocess.run` starts a program as that user; none without such a user."""
    user = owner_of(path)
    if user is None:
        return {}
    search_path = f"{user.pw_dir}/.cargo/bin:{os.environ.get('PATH', os.defpath)}"
    environment = os.environ | {"HOME": user.pw_dir, "USER": user.pw_name, "PATH": search_path}
    groups = os.getgrouplist(user.pw_name, user.pw_gid)
    return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": groups, "env": environment}


def hand_over(directory: Path) -> None:
    """Gives that user a directory of results with its content, and the directory around it, if they are inside one of the
    user's.
    """
    user = owner_of(directory.parent) or owner_of(directory.parent.parent)
    if user is None or directory.is_symlink():
        return
    # From the inside out, so that the user cannot replace a directory with a link while root walks through it.
    for folder, _, files in os.walk(directory, topdown=False):
        for path in (*(os.path.join(folder, name) for name in files), folder):
            os.lchown(path, user.pw_uid, user.pw_gid)
    os.lchown(directory.parent, user.pw_uid, user.pw_gid)
