"""The files of a Rust crate do not import each other in rings, and the folders of the server import only from those below.

A module and its children may know each other. So the test looks for rings twice: without the imports from a child to its
parents, and without those from a parent to its children. `.venv/bin/python tests/test_import_rings.py` lists all rings.
"""

from __future__ import annotations

import functools
import re
from pathlib import Path

import pytest

CHECKOUT = Path(__file__).resolve().parent.parent
# The types of these files contain each other: a replica takes proposals, and an applied proposal reads from its replica.
RECURSIVE_TYPES = ["executor/replicated/any_replica_reads", "executor/replicated/writes"]
CRATE_ROOTS = sorted(
    root
    for pattern in ("*/src/*.rs", "*/*/src/*.rs", "server/src/program/*.rs")
    for root in CHECKOUT.glob(pattern)
    if root.name in ("lib.rs", "main.rs") and root.relative_to(CHECKOUT).parts[0] not in ("target", "studies", ".cache")
)

Module = tuple[str, ...]
Imports = dict[Module, set[Module]]


def paths_of(tree: str) -> list[list[str]]:
    """The paths in the tree of a `use`: `a::{b, c::d}` has two."""
    paths, prefixes, path = [], [[]], []
    for token in re.findall(r"\w+|[{},]", re.sub(r"\bas\s+\w+", "", tree) + ","):
        if token == "{":
            prefixes.append(prefixes[-1] + path)
        elif token not in ",}":
            path = [*path, token]
            continue
        elif path:
            paths.append(prefixes[-1] + path)
        if token == "}":
            prefixes.pop()
        path = []
    return paths


def code_of(text: str) -> str:
    """Without comments and tests."""
    return re.sub(r"//.*", "", re.split(r"#\[cfg\(test\)\]\nmod \w+ \{", text)[0])


@functools.cache
def used_paths(text: str) -> list[list[str]]:
    trees = re.findall(r"^ *(?:pub\S* )?use ([^;]+);", code_of(text), re.MULTILINE)
    return [path for tree in trees for path in paths_of(tree)]


def imports_of(texts: dict[Module, str]) -> Imports:
    """The modules that each module names."""
    imports: Imports = {}
    for module, text in texts.items():
        inline_paths = [path.split("::") for path in re.findall(r"(?<![:\w])\w+(?:::\w+)+(?![:\w]*\{)", code_of(text))]
        named = {resolved(path, module, texts) for path in used_paths(text) + inline_paths}
        imports[module] = (named & texts.keys()) - {module, ()}
    return imports


def resolved(path: list[str], module: Module, modules: dict[Module, str]) -> Module:
    """The innermost file on a path, also through re-exports; the module itself for a path into another crate."""
    start = module
    for name in path:
        if name == "crate":
            module = ()
        elif name == "super":
            module = module[:-1]
        elif (*module, name) in modules:
            module = (*module, name)
        elif name != "self":
            origins = [used for used in used_paths(modules.get(module, "")) if used[-1] == name]
            return resolved(origins[0], module, modules) if origins and module != start else module
    return module


def reachable(imports: Imports, start: Module) -> set[Module]:
    found, waiting = set(), [start]
    while waiting:
        new = imports[waiting.pop()] - found
        found |= new
        waiting += new
    return found


def rings(imports: Imports) -> set[frozenset[Module]]:
    upwards = {each: {to for to in named if to[: len(each)] != each} for each, named in imports.items()}
    downwards = {each: {to for to in named if each[: len(to)] != to} for each, named in imports.items()}
    found = set()
    for graph in (upwards, downwards):
        reach = {module: reachable(graph, module) for module in graph}
        found |= {frozenset(other for other in reach[module] if module in reach[other]) for module in graph}
    return found - {frozenset()}


def texts_of_crate(root: Path) -> dict[Module, str]:
    texts = {}
    for file in root.parent.rglob("*.rs"):
        parts = file.relative_to(root.parent).with_suffix("").parts
        if not file.stem.endswith("tests"):
            texts[parts[:-1] if file == root or file.stem == "mod" else parts] = file.read_text(encoding="utf-8")
    return texts


def rings_of_crate(root: Path) -> list[list[str]]:
    return sorted(sorted("/".join(module) for module in ring) for ring in rings(imports_of(texts_of_crate(root))))


def upward_imports(imports: Imports, floors: list[str]) -> list[tuple[str, str]]:
    """The imports from a higher floor. `floors` has the modules of the crate's root, the highest first."""
    pairs = ((module, named) for module in imports if module for named in imports[module])
    return sorted(("/".join(module), "/".join(named)) for module, named in pairs if floors.index(named[0]) < floors.index(module[0]))


@pytest.mark.parametrize("root", CRATE_ROOTS, ids=lambda root: str(root.relative_to(CHECKOUT)))
def test_no_files_make_a_ring(root: Path) -> None:
    assert [ring for ring in rings_of_crate(root) if ring != RECURSIVE_TYPES] == []


def test_siblings_make_a_ring_and_a_parent_with_its_child_does_not() -> None:
    texts = {
        (): "",
        ("a",): "use crate::{b::{B, C as D}, d};",
        ("b",): "use self::c::run; // use crate::d::D;",
        ("b", "c"): "use super::B; fn f() { crate::a::g() }",
        ("d",): "use e::E;",
        ("d", "e"): "use super::D;",
    }
    assert rings(imports_of(texts)) == {frozenset({("a",), ("b",), ("b", "c")})}


def test_a_re_export_hides_no_ring() -> None:
    texts = {(): "pub use a::A;\npub use b::B;", ("a",): "use crate::B;", ("b",): "fn f() { crate::A::g() }"}
    assert rings(imports_of(texts)) == {frozenset({("a",), ("b",)})}


def test_no_folder_of_the_server_imports_from_one_above_it() -> None:
    """ARCHITECTURE.md's table has the order."""
    table = (CHECKOUT / "ARCHITECTURE.md").read_text(encoding="utf-8").partition("### Inside the server")[2].partition("###")[0]
    floors = re.findall(r"^\| `server/src/(\w+)(?:/|\.rs)` \|", table, re.MULTILINE)
    texts = texts_of_crate(CHECKOUT / "server/src/lib.rs")
    assert sorted(floors) == sorted({module[0] for module in texts if module})
    library = {module: text for module, text in texts.items() if module[:1] != ("program",)}
    assert upward_imports(imports_of(library), floors) == []


def test_an_import_from_above_is_found_also_through_a_re_export() -> None:
    texts = {(): "pub use top::Top;", ("top",): "use crate::low::inner::Inner;", ("low",): "", ("low", "inner"): "use crate::Top;"}
    assert upward_imports(imports_of(texts), ["top", "low"]) == [("low/inner", "top")]


if __name__ == "__main__":
    for root in CRATE_ROOTS:
        for ring in rings_of_crate(root):
            print(root.relative_to(CHECKOUT), len(ring), *ring)
