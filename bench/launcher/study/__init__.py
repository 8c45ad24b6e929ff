"""Studies: many runs over a grid of flags, with a report. `run-study.sh` starts `main`.

    arguments   the command line and study files -> Arguments, or a UsageError
    usage       the texts of -h and --help
    axes        pure: the flags that can be varied, and the values along an axis
    presets     pure: the grids and defaults of the named studies
    other_stores  the studies and grids that another store can take
    plan        pure: a study's definition -> its runs, their order and their commands
    runner      executes the runs, one after the other, in this process
    logout      keeps a study running after its user has logged out
    time_estimate  pure: how long runs will take
    description pure: a run's summary -> its settings; compares them with its label and with other runs
    labels      pure: applies that to the runs of a study
    programs    the identity of the programs that ran
    outcome     the files of a run -> its verdict
    metrics     pure: a run's summary -> its figures
    intervals   pure: the figures of several runs -> a median and its interval
    study_dir   studies/NAME/: results.jsonl, and the files that follow from it
    tables      pure: the rows of some named studies -> the table that they print
    course      pure: the tables of the studies `record` and `course`, which their reports show too
    progress    output for people
    report      makes report.html

Other commands measure a few programs, mostly in turns, instead of a grid:

    turns_commands  starts these commands; turns_parser prints their help
    measurement one run of run-cluster.sh -> its summary; runs in turns
    overwrite   asks before they overwrite the values of a running store
    compare     two commits, settings or stores; comparison has the statistics
    saved_results  compare, for two directories of results
    turns_page  the directory and the page of compare and of knee
    stores      all stores that are installed; store_catalog finds one by its name, store_forms its best form, store_run measures one,
                store_tables presents them; store_nodes has the machines, and faults the events
    servers     a known store without clients, for other benchmarks and for tests
    knee        the highest rate that keeps a percentile of the latency below a limit; knee_search chooses its rates,
                closed_loop has the flags of its first run
    replication_cost  batchkv with and without replicas, and replicated Redis and etcd
    idle        a cluster without load

For another figure, add a line to `metrics.METRICS`.
"""
