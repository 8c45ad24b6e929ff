"""Errors, terminal output and small helpers for all other folders."""
