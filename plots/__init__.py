"""Creates figures and pages from result files alone.

    python -m plots.report DIRECTORY     the figures and report.html of a run or of a study
    python -m plots.plot DIRECTORY       the figures of a run

Start reading at `report`, then from top to bottom:

    study          a study's files as values            style          the look of every figure
    hdr_log        latency logs                         figures        a run's figures
    findings       a study's results in words           study_figures  a study's figures
    plot           reads and draws a run's files        page           the parts of a page
    deployment     a run's nodes and testbed            run_page       a run's page
    record         the steps to the course record       study_page     a study's page
    turns          the page of compare and of knee

A new figure of a study is one function in `study_figures`.
"""
