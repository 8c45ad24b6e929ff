"""Programs that were written for the released crates compile against today's.

cargo-semver-checks compares items, variants, fields and traits. It sees neither the types in signatures nor items that one crate
exports from another. So the compiler also checks each released path, and the release's own examples, programs and tests.
"""

from __future__ import annotations

import hashlib
import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from source_trees import RELEASE, copy_checkout, copy_release, output_of, packages, side_build
from support import CHECKOUT
from user_shell import write_script

SEMVER_CHECKS = CHECKOUT / ".cache/semver-checks/bin/cargo-semver-checks"
# Its exit code for a break.
BROKEN = 100
# Only rustdoc gets the variable, because cargo would compile dependencies again for it.
RUSTDOC_AS_JSON = 'RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format json --document-private-items --cap-lints allow'
# The code that uses the libraries from outside: folders of each crate, and folders of programs.
USERS_IN_CRATES = ("examples", "tests", "benches")
PROGRAMS = ("bench/driver/src", "bench/layers/src", "server/admin/src", "server/src/program")

pytestmark = [pytest.mark.full, pytest.mark.interfaces]
needs_semver_checks = pytest.mark.skipif(not SEMVER_CHECKS.exists(), reason="./test.sh --full installs cargo-semver-checks")


def describe(name: str, tree: Path, *selection: str) -> Path:
    """Writes the interface of each library as JSON, and returns their directory. Hidden items are promised too."""
    for source in tree.rglob("*.rs"):
        text = source.read_text(encoding="utf-8")
        if "#[doc(hidden)]" in text:
            source.write_text(text.replace("#[doc(hidden)]", ""), encoding="utf-8")
    write_script(tree / "rustdoc", RUSTDOC_AS_JSON)
    side_build(name, tree, "cargo", "doc", "--locked", "--no-deps", "--lib", *selection, RUSTDOC=str(tree / "rustdoc"))
    return tree / "target/doc"


def compare(released: Path, today: Path, code: int = 0) -> str:
    files = ("--baseline-rustdoc", released, "--current-rustdoc", today / released.name)
    return output_of(SEMVER_CHECKS, "semver-checks", "--release-type", "minor", *files, code=code)


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return copy_release(tmp_path_factory.mktemp("release"))


@pytest.fixture(scope="module")
def interfaces(release: Path) -> dict[str, Path]:
    """The rustdoc JSON of each released library. The files are kept until rustdoc or this module changes."""
    key = hashlib.sha256(output_of("rustdoc", "--version").encode() + Path(__file__).read_bytes()).hexdigest()[:12]
    kept = CHECKOUT / ".cache/released" / RELEASE / f"interfaces-{key}"
    if not kept.exists():
        partial = kept.with_suffix(".partial")
        shutil.copytree(describe("release", release, "--workspace"), partial, dirs_exist_ok=True)
        partial.rename(kept)
    found = {path.stem: path for path in sorted(kept.glob("batchkv_*.json"))}
    assert {"batchkv_client", "batchkv_protocol", "batchkv_server"} <= set(found)
    return found


@needs_semver_checks
def test_no_library_breaks_its_interface(interfaces: dict[str, Path], tmp_path: Path) -> None:
    today = describe("today", copy_checkout(tmp_path), "--workspace")
    for released in interfaces.values():
        compare(released, today)


@needs_semver_checks
def test_a_new_variant_a_new_field_and_a_lost_hidden_item_are_breaks(interfaces: dict[str, Path], tmp_path: Path) -> None:
    sources = copy_checkout(tmp_path) / "common/protocol/src"
    for name, old, new in (
        ("answer/refusal.rs", "pub enum Refusal {", 'pub enum Refusal { #[error("new")] Mutant,'),
        ("control.rs", "pub struct Counters {", "pub struct Counters { pub mutant: u64,"),
        ("old_names.rs", "pub const StreamExpired", "pub const Renamed"),
    ):
        (sources / name).write_text((sources / name).read_text(encoding="utf-8").replace(old, new), encoding="utf-8")
    said = compare(interfaces["batchkv_protocol"], describe("today", tmp_path, "--package=batchkv-protocol"), BROKEN)
    for lint in ("enum_variant_added", "constructible_struct_adds_field", "inherent_associated_pub_const_missing"):
        assert lint in said, said


def test_each_crate_keeps_its_features_and_a_compatible_version(release: Path) -> None:
    today = packages(CHECKOUT)
    for name, package in packages(release).items():
        features = today[name]["features"]
        assert set(package["features"]) <= set(features), name
        assert set(package["features"].get("default", ())) <= set(features.get("default", ())), name
        assert today[name]["version"].startswith("0.1."), name


def public_paths(items: dict[str, dict], module: dict, prefix: str) -> Iterator[str]:
    for number in module["inner"]["module"]["items"]:
        item = items[str(number)]
        if item["visibility"] != "public":
            continue
        export = item["inner"].get("use", {"id": number, "name": item["name"], "is_glob": False})
        path = prefix if export["is_glob"] else f"{prefix}::{export['name']}"
        yield path
        target = items.get(str(export["id"]))
        if target and "module" in target["inner"]:
            yield from public_paths(items, target, path)


def import_all(interface: Path) -> str:
    """A Rust file that imports every public path of a library."""
    crate = json.loads(interface.read_text(encoding="utf-8"))
    paths = public_paths(crate["index"], crate["index"][str(crate["root"])], interface.stem)
    return "".join(f"use {path} as _;\n" for path in paths)


def test_the_releases_examples_programs_tests_and_paths_compile(release: Path, interfaces: dict[str, Path], tmp_path: Path) -> None:
    tree = copy_checkout(tmp_path)
    crates = {name.replace("-", "_"): Path(it["manifest_path"]).parent.relative_to(release) for name, it in packages(release).items()}
    for folder in (*PROGRAMS, *(crate / users for crate in crates.values() for users in USERS_IN_CRATES)):
        if (release / folder).exists():
            shutil.rmtree(tree / folder)
            shutil.copytree(release / folder, tree / folder)
    # The gateway lacks the dependencies of this released test, which uses none of our libraries.
    (tree / "server/gateway/tests/gateway/generated.rs").write_text("")
    for name, interface in interfaces.items():
        (tree / crates[name] / "tests").mkdir(exist_ok=True)
        (tree / crates[name] / "tests/released_paths.rs").write_text(import_all(interface))
    assert "use batchkv_client::Refusal as _;" in import_all(interfaces["batchkv_client"])
    check = ("cargo", "check", "--quiet", "--locked", "--keep-going", "--workspace", "--all-targets")
    side_build("today", tree, *check, BATCHKV_COMMIT="released")
