"""The resources at the top of a run's report."""

from plots.run_page import usage_figures


def test_a_killed_server_counts_only_for_the_time_that_it_ran() -> None:
    nodes = [{"role": "server", "usage": {"secs": secs, "process_cpu_secs": secs, "process_memory_bytes": 0}} for secs in (5, 20)]
    assert usage_figures({"nodes": nodes})[0].value == "1.25 cores"
