"""Pure: merges the failures of several nodes, so that a user reads each cause and its cure once."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from bench.launcher.common.errors import LaunchError, SshFailed
from bench.launcher.machines.nodes import Node


def of_run(failures: Sequence[LaunchError], nodes: Sequence[Node]) -> list[str]:
    """The messages of a failed run. A lost node makes the other nodes fail too, so only run.json then has their failures."""
    of_ssh = [failure for failure in failures if failure.kind == SshFailed.kind]
    return once_each(of_ssh or failures, nodes)


def once_each(failures: Iterable[LaunchError], nodes: Sequence[Node]) -> list[str]:
    """A message for each cause: that of the first node, followed by the names of the other nodes."""
    messages: dict[str, str] = {}
    others: dict[str, list[str]] = {}
    for message in dict.fromkeys(map(str, failures)):
        node = next((node for node in nodes if message.startswith(node.label)), None)
        cause = _without_names(message, node) if node else message
        if node and cause in messages:
            others.setdefault(cause, []).append(_short_label(node))
        else:
            messages[cause] = message
    for cause, names in others.items():
        messages[cause] += f"\nThe same happened on {', '.join(dict.fromkeys(names))}."
    return list(messages.values())


def _without_names(message: str, node: Node) -> str:
    names: list[str | int | None] = [node.unique_name, node.name, node.role]
    if node.host:
        names += [node.host.user, node.host.name, node.host.data_address, node.host.ssh_port]
    pattern = "|".join(re.escape(str(name)) for name in names if name)
    return re.sub(rf"(?<!\w)({pattern})(?!\w)", "", message.removeprefix(node.label))


def _short_label(node: Node) -> str:
    if node.host is None or node.host.login_and_port == node.name:
        return node.name
    return f"{node.name} ({node.host.login_and_port})"
