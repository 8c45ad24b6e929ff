"""Creates figures and pages from result files alone.

    python -m plots.report DIRECTORY     the figures and report.html of a run or of a study
    python -m plots.plot DIRECTORY       the figures of a run

Start reading at `report`, which chooses one of the pages:

    run_page       a run's page                         run_tables     its tables
    plot           reads and draws a run's files        figures        a run's charts
    hdr_log        latency logs                         events         a run's events

    study_page     a study's page                       study_tables   its tables
    study          a study's files as values            findings       a study's results in words
    study_figures  a study's charts                     curves         their lines, marks and axes
    course, faults, record                              what only these studies show
    stores, turns                                       the pages of stores, and of compare and knee
    comparison                                          the page of two saved results

    page           the parts of a page                  style          the look of every chart
    bars           charts of named bars                 interrupt      Ctrl-C
    tuning         settings that save CPU time

These need only the standard library, so that the launcher can import them:

    deployment     nodes, testbed and projection        caveats        setting and doubts
    workload       the workload in one line             units          figures as text
    record_steps   the record's steps in words          summary        the type of summary.json

A new figure of a study is one function in `study_figures`.
"""
