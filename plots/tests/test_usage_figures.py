"""The resources at the top of a run's report."""

from plots.run_page import usage_figures


def test_a_killed_server_counts_only_for_the_time_that_it_ran() -> None:
    nodes = [{"role": "server", "usage": {"secs": secs, "process_cpu_secs": secs, "process_memory_bytes": 0}} for secs in (5, 20)]
    assert usage_figures({"nodes": nodes})[0].value == "1.25 cores"


def test_the_large_figure_is_the_stores_own() -> None:
    usage = {"secs": 1, "process_cpu_secs": 1}
    nodes = [
        {"role": role, "usage": usage | {"process_memory_bytes": size << 20}}
        for role, size in (("server", 14), ("client", 41))
    ]
    memory = usage_figures({"nodes": nodes})[1]
    assert (memory.value, memory.detail) == ("14 MiB", "of the servers; clients 41 MiB")
    assert usage_figures({"nodes": nodes[1:]})[1].name == "Clients' memory"


def test_little_traffic_has_a_fitting_unit() -> None:
    (network,) = usage_figures({"measured_secs": 1, "ops_per_sec": 100, "bytes_sent": 5000, "bytes_received": 5000})
    assert network.value == "80 kbit/s"
