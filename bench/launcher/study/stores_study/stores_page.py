"""The results of `stores`, for the terminal and for its page."""

from __future__ import annotations

import json
from pathlib import Path

from bench.launcher.common.terminal import say
from bench.launcher.result_files.run_record import write_whole
from bench.launcher.study.stores_study import store_tables
from bench.launcher.study.stores_study.store_tables import Row
from plots import outages

WIDE_COLUMNS = ("unequal", "flags", "client", "reason")


def write(all_rows: list[Row], has_events: bool, hosts: list[str], command: str, directory: Path) -> None:
    """Prints the tables in Markdown, and writes stores.json."""
    rows = [row for row in all_rows if row.runs]
    groups = [group for name in ("single", "replicated") if (group := [row for row in rows if row.group == name])]
    tables = [
        [store_tables.table_row(row, group[0], has_events) for row in store_tables.best_first(group, has_events)]
        for group in groups
    ]
    say(f"\nmedians of runs in turns: {command}")
    for table in tables:
        show([{name: text for name, text in row.items() if name not in WIDE_COLUMNS} for row in table])
    notices = [notice for group in groups if (notice := store_tables.unequal_load(group))]
    notices += store_tables.client_notices(rows)
    notices += outages.unequal_limits(row.runs[0].summary for row in rows)
    notices += [store_tables.failure_notice(row) for row in all_rows if row.failures]
    sentences = [sentence for group in groups for sentence in store_tables.speed_sentences(group)]
    sentences = [store_tables.fault_sentence(row) for row in rows] if has_events else sentences
    if for_disks := [row.name for row in rows if row.store.is_for_disks]:
        sentences.append(f"Built for disks, and measured with their files in memory: {', '.join(for_disks)}.")
    say("\n".join(["", *notices, *sentences]))
    content = {
        "command": command,
        **store_tables.chart_data(groups, has_events),
        "table": [row for table in tables for row in table],
        "summary": rows[0].runs[0].summary,
        "groups": {group[0].group: [row.name for row in group] for group in groups},
        "runs": {row.name: [run.directory for run in row.runs] for row in rows},
        "trials": [trial for row in all_rows for trial in store_tables.trial_rows(row)],
        "verdicts": [run.summary["verdict"] for row in rows for run in row.runs],
        "sentences": sentences,
        "notices": notices,
        "reasons": store_tables.reasons(all_rows),
        "hosts": hosts,
    }
    write_whole(directory / "stores.json", json.dumps(content, indent=1) + "\n")


def show(table: list[dict[str, str]]) -> None:
    say("")
    for line in (list(table[0]), ["---"] * len(table[0]), *(list(row.values()) for row in table)):
        say(f"| {' | '.join(line)} |")
