"""Starts a stand-in for a CloudLab experiment, and logs you in to node0. The checkout is in /local/repository."""

from __future__ import annotations

import argparse
import subprocess
from contextlib import suppress
from pathlib import Path

from cloudlab import experiment

NODES_MAX = 32


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m cloudlab", description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory with the programs that a build there yields")
    parser.add_argument("--nodes", type=int, default=8, choices=range(2, NODES_MAX + 1), metavar="COUNT", help="default: 8")
    parser.add_argument("--link-mbit", type=int, metavar="RATE", help="limits each link, in both directions")
    parser.add_argument("--no-profile", action="store_true", help="skips the profile's set-up, and logs in with ssh -A")
    parser.add_argument("--results", type=Path, metavar="DIR", help="a new directory that gets the logs and studies at the end")
    typed = parser.parse_args()
    if reason := experiment.why_not():
        parser.error(reason)
    if typed.results and typed.results.exists():
        parser.error(f"--results {typed.results} exists: name a new directory")
    with experiment.started(typed.nodes, typed.programs, typed.link_mbit) as running:
        if typed.no_profile:
            running.prepare_by_hand()
        else:
            running.run_profile()
        with suppress(EOFError, KeyboardInterrupt):
            while True:
                subprocess.run(running.login_command(forwards_agent=typed.no_profile), check=False)
                input("Enter logs in again, Ctrl-D ends the experiment: ")
        if typed.results:
            running.copy_results(typed.results)


if __name__ == "__main__":
    main()
