"""Redis' client libraries for Python and Node.js, as their users call them, on a server alone and on a member of a cluster."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator

import pytest
import redis
from support import CHECKOUT, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent
from test_redis_clients import Address, serving

# Where ./test.sh --full installs ioredis.
NODE_MODULES = CHECKOUT / ".cache" / "node" / "node_modules"
IOREDIS_PROGRAM = """
const Redis = require("ioredis");
const store = new Redis(Number(process.argv[2]), process.argv[1], {connectionName: "test", retryStrategy: null});
(async () => {
    const pipeline = store.pipeline();
    for (let number = 0; number < 1000; number++) pipeline.set(`key:${number}`, number).get(`key:${number}`);
    const replies = await pipeline.exec();
    const refused = await store.hset("key:1", "x", 10).catch((error) => error.message);
    console.log(replies.length, replies.at(-1)[1], await store.del("key:1", "absent"), await store.get("key:1"));
    console.log(refused);
    await store.quit();
})();
"""

pytestmark = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)


@pytest.fixture(params=["", "--cluster --bootstrap --replicas 1"], ids=["alone", "member"])
def address(request: pytest.FixtureRequest) -> Iterator[Address]:
    with serving(*request.param.split()) as address:
        yield address


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py(address: Address, protocol: int) -> None:
    with redis.Redis(*address, protocol=protocol, client_name="test", socket_timeout=RUN_SECS_MAX) as store:
        records = {b"key:%d" % number: bytes([number % 256]) * number for number in range(1000)}
        assert store.ping() and store.mset(records)
        assert store.mget([*records, "absent"]) == [*records.values(), None]
        pipeline = store.pipeline(transaction=False).set("fruit", "apple").get("fruit").delete("fruit").exists("fruit")
        assert pipeline.execute() == [True, b"apple", 1, 0]
        assert store.pipeline().set("fruit", "apple", ex=10).ttl("fruit").getdel("fruit").execute() == [True, 10, b"apple"]
        assert store.dbsize() == len(records) and store.get("fruit") is None


def test_redis_py_writes_a_long_pipeline_before_it_reads(address: Address) -> None:
    values = [b"%10000d" % number for number in range(1000)]
    with redis.Redis(*address, socket_timeout=RUN_SECS_MAX) as store:
        pipeline = store.pipeline(transaction=False)
        for value in values:
            pipeline.set("fruit", value).get("fruit")
        assert pipeline.execute()[1::2] == values


@pytest.mark.skipif(
    not (shutil.which("node") and (NODE_MODULES / "ioredis").exists()),
    reason="needs Node.js 26, and ioredis from ./test.sh --full",
)
@pytest.mark.full
def test_ioredis(address: Address) -> None:
    command = ["node", "--eval", IOREDIS_PROGRAM, address.host, str(address.port)]
    variables = os.environ | {"NODE_PATH": str(NODE_MODULES)}
    done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, env=variables, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.startswith("2000 999 1 null\nERR unknown command 'hset'")
