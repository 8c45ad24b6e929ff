"""Figures, settings and pages from the summaries of runs, for all studies."""
