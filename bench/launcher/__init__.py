"""The launcher behind run-cluster.sh: starts servers and clients, and collects their results.

    arguments   the command line -> Config, or a UsageError
    usage       the texts of -h and --help
    flags       finds the program that takes a flag: pure, except that it asks the programs
    installation  a checkout or the installed package: places and names
    tools       missing tools, the build, the virtual environment
    nodes       the machines: hosts file, CloudLab, this machine
    testbeds    the experiments that --testbed rehearses on this machine
    projection  pure: the rate of a rehearsal on real nodes, or the reason that it has none
    calibration measures the CPU time that a projection needs
    properties  YCSB's property files as words for the clients
    store_description  --store FILE: another store's command and files; known_stores has those that go by name
    store_files copies these files to the servers' nodes
    placement   the owner of each partition: dealt by load, or as the data directories have it
    plan        pure: nodes, addresses and ports -> the command of each node
    scripts     pure: the bash scripts that run on nodes
    shell       runs those scripts here or over ssh
    ssh_masters connections that outlive a logout
    causes      pure: the failures of several nodes -> each cause once
    preflight   asks every node for the facts that the plan needs, and copies the programs there
    temp_directory  where a run keeps its files on a node
    hardware    a node's memory and link speed
    supervisor  the started programs: their output as events, their logs, their end
    cluster     a replicated cluster: waits until it is complete, and keeps its status
    replica_set the members of another, replicated store: waits for them, and finds the leader
    events      pure: the faults and changes that a run applies to its servers, their targets and outcomes
    event_runner  executes the events, with one thread for each
    isolation   a network namespace for each server: cuts and slows links
    connections  pure: the packets that a cut drops on other machines, by addresses and ports
    node_links  cuts and slows links on other machines
    event_impact  the effect of events on the throughput
    session     the supervised part of a run
    results     the run's directory: collecting, merging, plots, the closing lines
    run_record  run.json: the outcome of the run, for programs to read
    signals     keeps signals out of the starts of threads and programs
    sudo_user   builds as the user who called sudo, and gives that user the results
    passwords   pure: hides the passwords of URLs
    terminal    output for people
    status_line the progress and the time left, on a terminal
    live_view   the clients' lines and the events, as they happen
    seconds     pure: each second of all clients together
    launch      one run, from Config to exit code
    kubernetes  one run on the servers of deploy/kubernetes, which are the pods of stateful_set
    command     a command line, from its words to its exit code
    subcommands the installed command `batchkv`
    study/      many runs, behind run-study.sh

The launcher uses only the standard library, because it runs before anything is installed.
"""

from bench.launcher import old_paths

old_paths.install()
