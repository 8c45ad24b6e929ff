"""An error names the whole flag that is wrong, and the nearest right one."""

from __future__ import annotations

import shlex

import pytest
from logged_servers import Servers
from support import Launcher, run


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("1 1 '-num-shards 128'", "unexpected argument '-num-shards'"),
        ("1 1 '-numClients 128'", "'-numClients' for batchkv-server: it is a flag of batchkv-client, so give it in --client-args"),
        ("1 1 '' '-partitions 4'", "'-partitions' for batchkv-client: it is a flag of batchkv-server"),
        ("--client-args=--port=1", "'--port' for batchkv-client: it is a flag of batchkv-server"),
        ("--client-args '--no-plots'", "so give it outside"),
        ("--host-file nodes", "'--host-file': the nearest flag is --hosts-file"),
        ("-host-file nodes", "'-host-file': the nearest flag is --hosts-file"),
        ("--engin lsm", "the nearest flag is --engine, of batchkv-server"),
    ],
)
def test_a_run_knows_the_flags_of_all_its_programs(real: Launcher, line: str, message: str) -> None:
    done = real.run(*shlex.split(line), "--local")
    assert done.returncode == 2 and message in done.stderr, done.stderr


@pytest.mark.parametrize("words", ["--workload YCSB-E", "--mix scan=1", "--ack all", "--reads any"])
def test_a_flag_that_the_server_cannot_serve_is_named(servers: Servers, words: str) -> None:
    flag, value = words.split()
    assert f"'{value}' for '{flag}'" in run("batchkv-client", "--hosts", servers.start().host, flag, value, code=2)
