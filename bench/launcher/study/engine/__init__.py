"""Executes every study's runs: common flags, time limits, progress and resumption. Begin with `study`."""
