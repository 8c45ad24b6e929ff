"""Studies: many runs, with a report. run-study.sh starts `main`.

Each kind of study has a folder, and only chooses its runs and sums them up. `engine/` executes the runs of all kinds.
"""
