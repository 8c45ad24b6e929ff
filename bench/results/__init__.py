"""Makes bench/RESULTS.md. Start at `sections`, which lists the measurements; `__main__` runs them and `page` writes them."""
