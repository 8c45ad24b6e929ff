"""batchkv-admin keeps waiting for its answer after Ctrl-Z and fg."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
from pathlib import Path

import pytest
from logged_servers import wait_until
from support import PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent, run


@pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)
@pytest.mark.parametrize("has_tls", [False, True])
def test_a_suspension_fails_no_read(has_tls: bool, tmp_path: Path) -> None:
    run("batchkv-admin", "certificates", tmp_path, "--hosts", "127.0.0.1")
    flags = ["--tls-ca", tmp_path / "ca.pem"] if has_tls else []
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(RUN_SECS_MAX)
        command = [PROGRAMS / "batchkv-admin", "verify", f"--hosts=127.0.0.1:{listener.getsockname()[1]}", *flags]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as admin, listener.accept()[0] as connection:
            assert connection.recv(1)
            wait_until("its read", lambda: ") S " in Path(f"/proc/{admin.pid}/stat").read_text())
            admin.send_signal(signal.SIGSTOP)
            os.waitpid(admin.pid, os.WUNTRACED)
            admin.send_signal(signal.SIGCONT)
            connection.shutdown(socket.SHUT_WR)
            assert "close" in admin.stderr.read()
