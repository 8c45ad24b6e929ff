"""Entry of `python3 -m bench.launcher`, which run-cluster.sh starts."""

from __future__ import annotations

import signal
import sys

from bench.launcher.run.command import execute


def main(argv: list[str]) -> int:
    signal.signal(signal.SIGINT, _interrupt)
    signal.signal(signal.SIGTERM, _interrupt)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # nohup asks for this
        signal.signal(signal.SIGHUP, _interrupt)
    return execute(argv)


def _interrupt(_number: int, _frame: object) -> None:
    """Ends the run in order at the first signal. A second signal must not interrupt the clean-up."""
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
