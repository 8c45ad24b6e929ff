"""Runs the cases of conformance/cases.py on every kind of store, through every interface. Each store starts once."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache, lru_cache
from pathlib import Path

import pytest
from conformance.cases import CASES, Subject, a_full_store_gives_versions_and_deadlines
from conformance.deployments import DEPLOYMENTS, Deployment, create_credentials, running
from conformance.interfaces import CommandLine, Grpc, Http, Interface, Library
from support import PROGRAMS_ABSENT, programs_absent

pytestmark = pytest.mark.skipif(programs_absent() or not Library.PROGRAM.exists(), reason=f"{PROGRAMS_ABSENT} --all-targets")

QUICK = {
    Deployment("partitioned", "single", "memory"): (Library, CommandLine, Http, Grpc),
    Deployment("lsm", "static", "disk"): (Library,),
    Deployment("dashmap", "cluster", "memory"): (Grpc,),
}
Connect = Callable[[type[Interface]], Interface]


def combinations() -> Iterator[object]:
    for deployment in DEPLOYMENTS:
        name = "-".join(deployment)
        for case, kinds in CASES.items():
            if case is a_full_store_gives_versions_and_deadlines and not deployment.has_memory_limit:
                continue
            for kind in kinds:
                if deployment.has_gateway or kind not in (Http, Grpc):
                    is_quick = kind in QUICK.get(deployment, ()) and case is not a_full_store_gives_versions_and_deadlines
                    marks = [pytest.mark.xdist_group(name), *([] if is_quick else [pytest.mark.full])]
                    yield pytest.param(deployment, kind, case, marks=marks, id=f"{name}-{kind.__name__}-{case.__name__}")


@pytest.fixture(scope="module")
def credentials(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return create_credentials(tmp_path_factory.mktemp("credentials") / "keys")


@pytest.fixture(scope="module")
def other_store(credentials: Path) -> Iterator[Library]:
    with running(DEPLOYMENTS[0], credentials.parent, credentials) as endpoint, ExitStack() as stack:
        yield Library(endpoint, stack)


@pytest.fixture(scope="module")
def deploy(credentials: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[Deployment], Connect]]:
    """A store runs until a test asks for another."""
    with ExitStack() as stack:

        @lru_cache(maxsize=1)
        def start(deployment: Deployment) -> Connect:
            stack.close()
            endpoint = stack.enter_context(running(deployment, tmp_path_factory.mktemp("data"), credentials))
            return cache(lambda kind: kind(endpoint, stack))

        yield start


@pytest.mark.parametrize(("deployment", "kind", "case"), list(combinations()))
def test_conformance(
    deployment: Deployment,
    kind: type[Interface],
    case: Callable[[Subject], None],
    deploy: Callable[[Deployment], Connect],
    other_store: Library,
) -> None:
    connect = deploy(deployment)
    case(Subject(connect(kind), f"{case.__name__}/{kind.__name__}:".encode(), connect(Library), other_store))
