"""Pure: the stores that `stores` takes, and the forms to try."""

from __future__ import annotations

import shlex
from dataclasses import dataclass, replace

from bench.launcher.other_stores.known_stores import DOWN_AFTER_MILLIS as DOWN_AFTER_MILLIS
from bench.launcher.other_stores.known_stores import JOININGS
from bench.launcher.other_stores.known_stores import STORES as STORES
from bench.launcher.other_stores.known_stores import Store as Store
from bench.launcher.other_stores.store_description import StoreDescription


@dataclass(frozen=True)
class Form:
    """One way to run a store. None leaves a setting to the store's or the client's default."""

    threads: int | None = None  # of each member
    joining: str | None = None  # the option of --target-options by which the client joins operations into commands with several keys
    connections: int | None = None
    tasks: int | None = None  # fewer tasks share the operations in flight, so each partition gets larger groups

    def client_words(self, store: Store) -> list[str]:
        options = ",".join(filter(None, [*store.options, self.joining]))
        flags = {"--target-options": options, "--connections": self.connections, "--tasks": self.tasks}
        return [word for flag, value in flags.items() if value for word in (flag, str(value))]


def find(name: str) -> Store | None:
    """The store of the catalog with this name, or the running one at this URL."""
    scheme, separator, _ = name.partition("://")
    if not separator:
        return STORES.get(name)
    joinings = JOININGS.get(scheme, JOININGS.get(scheme.removesuffix("s")))
    if joinings is None:
        return None
    client = f"--target {shlex.quote(name)}"
    unequal = "it was running already: its machine, settings, replicas and earlier records are the user's"
    return Store("", "", client, "", "", unequal, joinings=joinings)


def of_file(path: str, description: StoreDescription) -> Store:
    """The user's own store."""
    program, *flags = description.command
    client = f"--target {description.protocol}://{{hosts}}"
    joinings = JOININGS[description.protocol]
    if set(joinings) & set(description.options):
        joinings = ()
    why = f"as in {path}"
    store = Store(program, shlex.join(flags), client, "", why, options=description.options, joinings=joinings, name=path)
    return replace(store, members=description.replication.members) if description.replication else store
