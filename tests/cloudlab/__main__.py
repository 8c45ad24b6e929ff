"""Starts a stand-in for a CloudLab experiment, and logs you in to node0. With our profile the clone is in /local/repository."""

from __future__ import annotations

import argparse
import subprocess
from contextlib import suppress
from pathlib import Path

from cloudlab import experiment
from cloudlab.emulab import Topology

NODES_MAX = 32


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m cloudlab", description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory with the programs that a build there yields")
    parser.add_argument("--nodes", type=int, default=8, choices=range(1, NODES_MAX + 1), metavar="COUNT", help="default: 8")
    parser.add_argument("--link-mbit", type=int, metavar="RATE", help="limits each link, in both directions")
    parser.add_argument("--no-profile", action="store_true", help=f"as with small-lan: logs in with ssh -A; clone {experiment.URL}")
    parser.add_argument("--shell", default="bash", help="the user's login shell; default: bash")
    typed = parser.parse_args()
    if reason := experiment.why_not():
        parser.error(reason)
    topology = Topology.numbered(typed.nodes, "link-1" if typed.no_profile else "lan")
    settings = experiment.Settings(topology, typed.programs, not typed.no_profile, typed.shell, typed.link_mbit)
    with experiment.started(settings) as running, suppress(EOFError, KeyboardInterrupt):
        while True:
            print(f"the files of node0 are below /proc/{running.nodes[0].pid}/root")
            subprocess.run(running.login_command(forwards_agent=typed.no_profile), check=False)
            if input("Enter logs in again, `reboot` first reboots node0, and Ctrl-D ends the experiment: ") == "reboot":
                running.reboot(running.nodes[0])


if __name__ == "__main__":
    main()
