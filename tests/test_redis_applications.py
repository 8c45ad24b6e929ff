"""Caches, sessions, limiters and locks of real libraries: on one server, and on a member while the leader dies."""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from typing import NamedTuple

import pytest
import redis
from django.core.cache.backends.redis import RedisCache
from flask import Flask
from flask_limiter import Limiter
from support import PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent
from test_cluster import hand_over, is_whole, process, until
from test_redis_clients import running, serving
from test_redis_libraries import NODE_MODULES

pytestmark = [pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT), pytest.mark.full]

# Visits a page that counts in its session, and prints the count and the cookie.
EXPRESS_PROGRAM = """
import {RedisStore} from "connect-redis";
import express from "express";
import sessions from "express-session";
import {createClient} from "redis";
const [url, cookie] = process.argv.slice(1);
const store = new RedisStore({client: await createClient({url}).connect()});
const app = express().use(sessions({store, secret: "s", resave: false, saveUninitialized: false}));
app.get("/", ({session}, response) => response.json(session.visits = (session.visits ?? 0) + 1));
const server = app.listen(0, "127.0.0.1", async () => {
    const page = await fetch(`http://127.0.0.1:${server.address().port}`, {headers: {cookie}});
    console.log(await page.text(), page.headers.get("set-cookie")?.split(";")[0]);
    process.exit();
});
"""


class Store(NamedTuple):
    urls: list[str]
    kill_leader: Callable[[], None]


@pytest.fixture(params=["alone", "cluster"])
def store(request: pytest.FixtureRequest) -> Iterator[Store]:
    url = f"redis://%s:%d/1?socket_timeout={RUN_SECS_MAX}"
    with ExitStack() as servers:
        if request.param == "alone":
            yield Store([url % servers.enter_context(serving())], lambda: None)
            return
        first, leader = servers.enter_context(process("--bootstrap", "--replicas", "3", "--partitions", "1"))
        others = [servers.enter_context(running("--cluster", "--join", first))[0] for _ in range(2)]
        seen = until(first, "a whole cluster", is_whole)
        number = next(each["id"] for each in seen["servers"] if each["address"] == first)
        if seen["partitions"][0]["leader"] != number:
            hand_over(first, 0, number)
        yield Store([url % address for address in others], leader.kill)


def test_django_flask_limiter_and_a_lock_keep_their_state(store: Store) -> None:
    cache, app = RedisCache(store.urls[0], {"TIMEOUT": 3600}), Flask(__name__)
    limiter = Limiter(lambda: "user", app=app, storage_uri=store.urls[0])
    app.get("/")(limiter.limit("2/day")(lambda: "page"))
    lock, rival = (redis.Redis.from_url(store.urls[at]).lock("lock", timeout=3600, blocking=False) for at in (0, -1))
    cache.set_many({"visits": 1, "user": ["ada"]})
    assert lock.acquire() and app.test_client().get("/").status_code == 200
    store.kill_leader()
    assert cache.incr("visits") == 2 and not cache.add("user", "bob") and cache.get("user") == ["ada"]
    assert 0 < lock.redis.ttl(cache.make_key("visits")) <= 3600
    assert [app.test_client().get("/").status_code for _ in range(2)] == [200, 429]
    assert not rival.acquire() and lock.extend(3600) and lock.redis.ttl("lock") > 3600
    lock.release()
    assert rival.acquire() and cache.clear() and cache.get("user") is None


@pytest.mark.skipif(not (NODE_MODULES / "connect-redis").exists(), reason="needs Node.js 26, and connect-redis from ./test.sh --full")
def test_express_keeps_its_session(store: Store) -> None:
    def visit(url: str, cookie: str) -> list[str]:
        command = ["node", "--input-type=module", "--eval", EXPRESS_PROGRAM, url, cookie]
        return subprocess.check_output(command, text=True, timeout=RUN_SECS_MAX, cwd=NODE_MODULES.parent).split()

    visits, cookie = visit(store.urls[0], "")
    store.kill_leader()
    assert (visits, visit(store.urls[-1], cookie)[0]) == ("1", "2")


def test_fifty_clients_share_a_counter_and_a_lock(store: Store) -> None:
    script = "local sum = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], sum) return sum"
    attempts, holder = [], threading.Lock()

    def count(number: int) -> list[int]:
        with redis.Redis.from_url(store.urls[number % len(store.urls)]) as client:
            ways = (lambda: client.incr("n"), lambda: client.eval(script, 1, "n"), lambda: client.pipeline().incr("n").execute()[0])
            lock, sums = client.lock("lock", blocking=False), []
            for iteration in range(20):
                if (number, iteration) == (0, 10):
                    store.kill_leader()
                # A slow election leaves outcomes unknown.
                with suppress(redis.ResponseError):
                    is_held = lock.acquire()
                    assert not is_held or holder.acquire(blocking=False)
                    attempts.append(number)
                    sums.append(ways[number % 3]())
                    if is_held:
                        holder.release()
                        lock.release()
            return sums

    with ThreadPoolExecutor(50) as pool:
        clients = list(pool.map(count, range(50)))
    sums = [each for client in clients for each in client]
    assert min(map(len, clients)) > 15 and len(set(sums)) == len(sums) and max(sums) <= len(attempts)
