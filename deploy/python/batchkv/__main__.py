"""Entry of the command `batchkv`."""

from __future__ import annotations

import os
import sys
from pathlib import Path


def main() -> int:
    try:
        os.getcwd()
    except FileNotFoundError:
        sys.exit("batchkv: the current directory was deleted: change to another one")
    package = Path(__file__).resolve().parent
    # An editable installation stays in the checkout.
    sources = package / "_lib" if (package / "_lib").is_dir() else package.parents[2]
    # The sources import each other as `bench` and `plots`. Only this process gets these names.
    sys.path.insert(0, str(sources))
    # uv and pipx install no bytecode. Python would add it, under sudo as root's files.
    sys.dont_write_bytecode = True
    os.environ["PYTHONDONTWRITEBYTECODE"] = "1"

    from bench.launcher import subcommands

    return subcommands.main(sys.argv[1:])


if __name__ == "__main__":
    sys.exit(main())
