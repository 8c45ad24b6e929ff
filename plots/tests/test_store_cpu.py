"""The sentences and the table that say why a store is slow."""

from __future__ import annotations

from plots import run_page, run_tables

SERVERS = [
    {"server": 0, "node": "node0", "user_cores": 0.1, "system_cores": 0.1, "active_threads": None},
    {"server": 1, "node": "node1", "user_cores": 0.25, "system_cores": 0.5, "active_threads": 3},
]
SUMMARY = {
    "verdict": "VALID",
    "per_server": [],
    "server_cpu": SERVERS,
    "busiest_threads": [
        {"role": "client", "program": 0, "name": "worker-0", "busy": 0.9},
        {"role": "server", "program": 1, "name": "loop", "busy": 0.4},
    ],
    "connection_advice": {"connections": 64, "text": "try --connections 64"},
}


def test_the_page_has_the_busiest_server_and_the_advice_unless_the_run_is_invalid() -> None:
    assert run_page.store_sentences(SUMMARY) == [
        "Server 1 used 0.25 cores in user mode and 0.50 in the kernel. Its busiest thread, loop, was 40 % busy.",
        "Connections: try --connections 64.",
    ]
    assert run_page.store_sentences(SUMMARY | {"verdict": "INVALID"}) == []


def test_the_table_has_each_server_and_older_results_have_none() -> None:
    (table,) = run_tables.results(SUMMARY)
    assert [[cell.text for cell in row[2:]] for row in table.rows] == [
        ["0.10", "0.10", "–", "", "–"],
        ["0.25", "0.50", "3", "loop", "40"],
    ]
    assert run_tables.results({"per_server": []}) == run_page.store_sentences({"verdict": "VALID"}) == []
