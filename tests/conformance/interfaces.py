"""Translates operations for the library, the command line, HTTP and gRPC, and their answers back."""

from __future__ import annotations

import re
import ssl
import subprocess
from abc import ABC, abstractmethod
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import cache
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from urllib.parse import quote, unquote_to_bytes, urlencode

import grpc
from google.protobuf import descriptor_pb2, message_factory
from google.protobuf.message import Message
from grpc_tools import protoc
from support import CHECKOUT, PROGRAMS, RUN_SECS_MAX

from conformance.deployments import Endpoint


class Op(NamedTuple):
    verb: str  # get, put, delete, incr, append or expire
    key: bytes
    value: bytes = b""  # of an increment: the amount in decimal
    when: str = ""  # absent, present, version or changed
    version: int = 0
    expiry: str = ""  # in, keep-or-in, at, keep or never
    millis: int = 0
    returns: str = ""  # old or new
    is_plain: bool = False  # a get, put or delete that asks for no version


class Reply(NamedTuple):
    status: str  # ok, unmet, missing or error
    value: bytes | None = None
    version: int = 0
    ttl_ms: int | None = None
    error: str = ""


class Page(NamedTuple):
    keys: list[bytes]
    cursor: str = ""
    error: str = ""


class Interface(ABC):
    """One user's access to a store. `stack` closes it."""

    def __init__(self, endpoint: Endpoint, stack: ExitStack) -> None:
        self.endpoint, self.stack = endpoint, stack

    @abstractmethod
    def do(self, op: Op) -> Reply: ...

    @abstractmethod
    def keys(self, prefix: bytes, cursor: str = "", count: int = 1000) -> Page: ...

    def concurrently(self, ops: list[Op]) -> list[Reply]:
        with ThreadPoolExecutor(8) as pool:
            return list(pool.map(self.do, ops))

    def of_user(self, user: str) -> Interface:
        return type(self)(self.endpoint._replace(user=user), self.stack)


class Library(Interface):
    """Talks to client/tests/conformance/adapter.rs."""

    PROGRAM = PROGRAMS / "examples" / "conformance_adapter"

    def __init__(self, endpoint: Endpoint, stack: ExitStack) -> None:
        super().__init__(endpoint, stack)
        command = [self.PROGRAM, endpoint.hosts, endpoint.ca, endpoint.token]
        self.process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

    def ask(self, kind: str, requests: list[tuple[object, ...]]) -> list[list[str]]:
        texts = (" ".join(word.hex() if isinstance(word, bytes) else str(word) for word in words) for words in requests)
        print(kind, *texts, sep=";", file=self.process.stdin, flush=True)
        return [self.process.stdout.readline().rstrip("\n").split(" ") for _ in requests]

    def execute(self, kind: str, ops: list[Op]) -> list[Reply]:
        def reply(status: str, *words: str) -> Reply:
            if status == "error":
                return Reply(status, error=" ".join(words))
            version, ttl, value = words
            return Reply(status, None if value == "-" else bytes.fromhex(value), int(version), None if ttl == "-" else int(ttl))

        return [reply(*words) for words in self.ask(kind, [("plain" if op.is_plain else "update", *op[:-1]) for op in ops])]

    def do(self, op: Op) -> Reply:
        return self.concurrently([op])[0]

    def concurrently(self, ops: list[Op]) -> list[Reply]:
        return self.execute("singly", ops)

    def batch(self, ops: list[Op]) -> list[Reply]:
        return self.execute("batch", ops)

    def keys(self, prefix: bytes, cursor: str = "", count: int = 1000) -> Page:
        ((status, *words),) = self.ask("keys", [(prefix, cursor, count)])
        return Page([], error=" ".join(words)) if status == "error" else Page([bytes.fromhex(key) for key in words[1:]], words[0])


def options(op: Op) -> list[str]:
    """The flags of the command line that are also parameters of a URL."""
    ttl = f"ttl={op.millis}ms"
    expiries = {"in": [ttl], "keep-or-in": [ttl, "keep-ttl"], "at": [f"expire-at={op.millis}"], "keep": ["keep-ttl"], "never": ["no-ttl"]}
    return expiries.get(op.expiry, []) + ([f"return={op.returns}"] if op.returns else [])


class CommandLine(Interface):
    def run(self, *words: str | bytes, value: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        command = [PROGRAMS / "batchkv-client", *words, *self.endpoint.flags]
        return subprocess.run(command, input=value, capture_output=True, timeout=RUN_SECS_MAX, check=False)

    def do(self, op: Op) -> Reply:
        flags = [] if op.is_plain else [*options(op), "with-version", "with-ttl"]
        if op.when:
            flags += [f"if-{op.when}" if op.when in ("absent", "present") else f"if-{op.when}={op.version}"]
        operand = {"put": ["-"], "append": ["-"], "incr": [op.value]}.get(op.verb, [])
        done = self.run(op.verb, op.key, *operand, *(f"--{flag}" for flag in flags), value=op.value)
        if done.returncode in (1, 2):
            return Reply("missing") if b"there is no key" in done.stderr else Reply("error", error=done.stderr.decode())
        status, has_value = {0: "ok", 4: "unmet"}[done.returncode], op.returns or op.verb in ("get", "incr")
        if op.is_plain:
            return Reply(status, done.stdout if has_value else None)
        value, version, ttl = re.fullmatch(rb"(?:(.*)\n)?version (\d+)\nttl (?:none|(\d+)ms)\n", done.stdout, re.DOTALL).groups()
        return Reply(status, value if has_value else None, int(version), ttl and int(ttl))

    def keys(self, prefix: bytes, cursor: str = "", count: int = 1000) -> Page:
        done = self.run("keys", "--prefix", prefix, f"--cursor={cursor}", f"--count={count}")
        if done.returncode:
            return Page([], error=done.stderr.decode())
        keys = [line.decode("unicode_escape").encode("latin-1") for line in done.stdout.splitlines()]
        return Page(keys, done.stderr.decode().partition("--cursor ")[2].strip())


class Http(Interface):
    def ask(self, method: str, path: str, body: bytes, headers: dict[str, str]) -> tuple[HTTPResponse, bytes]:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.endpoint.ca)
        with closing(HTTPSConnection(self.endpoint.http, timeout=RUN_SECS_MAX, context=context)) as connection:
            connection.request(method, path, body, headers | {"Authorization": self.endpoint.bearer})
            response = connection.getresponse()
            return response, response.read()

    def do(self, op: Op) -> Reply:
        query, body = options(op), op.value
        if op.verb == "incr":
            query, body = [*query, f"incr={op.value.decode()}"], b""
        if op.verb == "append":
            query += ["append"]
        name = "If-Match" if op.when in ("present", "version") else "If-None-Match"
        headers = {name: "*" if op.when in ("absent", "present") else f'"{op.version}"'} if op.when else {}
        method = op.verb.upper() if op.verb in ("get", "put", "delete") else "POST"
        response, body = self.ask(method, f"/v1/keys/{quote(op.key)}?{'&'.join(query)}".rstrip("?"), body, headers)
        status = {200: "ok", 204: "ok", 304: "unmet", 412: "unmet", 404: "missing"}.get(response.status)
        if status is None:
            return Reply("error", error=f"HTTP {response.status}: {body.decode()}")
        value = body if response.getheader("Content-Type") == "application/octet-stream" else None
        ttl = response.getheader("Batchkv-TTL-Ms")
        return Reply(status, value, int(response.getheader("ETag", "0").strip('"')), ttl and int(ttl))

    def keys(self, prefix: bytes, cursor: str = "", count: int = 1000) -> Page:
        response, body = self.ask("GET", "/v1/keys?" + urlencode({"prefix": prefix, "cursor": cursor, "count": count}), b"", {})
        if response.status != 200:
            return Page([], error=f"HTTP {response.status}: {body.decode()}")
        return Page([unquote_to_bytes(line) for line in body.splitlines()], response.getheader("Batchkv-Cursor", ""))


@cache
def grpc_messages() -> dict[str, type[Message]]:
    with TemporaryDirectory() as directory:
        out = Path(directory) / "descriptors"
        assert protoc.main(["protoc", f"--proto_path={CHECKOUT / 'proto'}", f"-o{out}", "batchkv/v1/raw_kv.proto"]) == 0
        return message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(out.read_bytes()).file)


class Grpc(Interface):
    def __init__(self, endpoint: Endpoint, stack: ExitStack) -> None:
        super().__init__(endpoint, stack)
        trust = grpc.ssl_channel_credentials(endpoint.ca.read_bytes())
        self.channel = stack.enter_context(grpc.secure_channel(endpoint.grpc, trust, [("grpc.enable_http_proxy", 0)]))
        self.messages = grpc_messages()

    def call(self, method: str, **fields: object) -> Message | str:
        """The response, or the error."""
        request, response = (self.messages[f"batchkv.v1.{method}{kind}"] for kind in ("Request", "Response"))
        call = self.channel.unary_unary(f"/batchkv.v1.RawKV/{method}", request.SerializeToString, response.FromString)
        try:
            return call(request(**fields), metadata=[("authorization", self.endpoint.bearer)], timeout=RUN_SECS_MAX)
        except grpc.RpcError as error:
            return f"{error.code().name}: {error.details()}"

    @staticmethod
    def operation(op: Op) -> dict:
        if op.is_plain:
            return {op.verb: {"key": op.key, "value": op.value} if op.verb == "put" else op.key}
        fields = {
            "put": ("put", op.value),
            "append": ("append", op.value),
            "incr": ("increment", op.verb == "incr" and int(op.value)),
            "delete": ("delete", True),
            "absent": ("if_present", False),
            "present": ("if_present", True),
            "version": ("if_version", op.version),
            "changed": ("if_not_version", op.version),
            "in": ("ttl_ms", op.millis),
            "keep-or-in": ("keep_or_ttl_ms", op.millis),
            "at": ("expire_at_ms", op.millis),
            "keep": ("keep_ttl", True),
            "never": ("keep_ttl", False),
        }
        chosen = (fields[word] for word in (op.verb, op.when, op.expiry) if word in fields)
        return {"update": dict(chosen, key=op.key, returns=op.returns.upper() or "DEFAULT")}

    @staticmethod
    def reply(answer: Message | str) -> Reply:
        if isinstance(answer, str):
            return Reply("error", error=answer)
        status = {answer.UNMET: "unmet", answer.STORED: "ok"}.get(answer.status, "ok" if answer.existed else "missing")
        value = answer.value if answer.HasField("value") else None
        return Reply(status, value, answer.version, answer.ttl_ms if answer.expire_at_ms else None)

    def do(self, op: Op) -> Reply:
        return self.batch([op])[0] if op.is_plain else self.reply(self.call("RawUpdate", **self.operation(op)["update"]))

    def batch(self, ops: list[Op]) -> list[Reply]:
        response = self.call("RawBatch", operations=[self.operation(op) for op in ops])
        if isinstance(response, str):
            return [self.reply(response)] * len(ops)

        def reply(op: Op, result: Message) -> Reply:
            if result.code or not op.is_plain:
                return self.reply(response.error if result.code else result.update)
            return Reply("missing") if result.not_found else Reply("ok", result.value if op.verb == "get" else None)

        return [reply(*pair) for pair in zip(ops, response.results, strict=True)]

    def keys(self, prefix: bytes, cursor: str = "", count: int = 1000) -> Page:
        page = self.call("RawKeys", prefix=prefix, cursor=cursor, limit=count)
        return Page([], error=page) if isinstance(page, str) else Page(list(page.keys), page.cursor)
