"""The launcher behind run-cluster.sh and run-study.sh: starts servers and clients, and collects their results.

    command_line -> deployments -> programs -> machines -> supervision, faults -> result_files

`run/launch.py` takes a run through these steps, so start to read there. `study/` makes many runs.
ARCHITECTURE.md has the job of each folder.

The launcher uses only the standard library, because it runs before anything is installed.
"""
