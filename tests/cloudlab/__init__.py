"""A stand-in for a CloudLab experiment, for tests and for use by hand.

    experiment  the laptop, the nodes, their LAN and their user
    machine     one of these machines: namespaces with a private copy of this machine's files
    login       a user's terminal on node0
    boot.sh     gives a machine its file systems
    programs/   stand-ins for the programs that would ask CloudLab or the internet

By hand: cd tests && sudo ../.venv/bin/python -m cloudlab --help
"""
