"""A stand-in for a CloudLab experiment, for tests and for use by hand.

    emulab        the texts that CloudLab's software gives to the nodes, each with its source
    experiment    the laptop, the nodes, their networks and their boot
    image         the accounts and programs of a new node
    machine       one of these machines: namespaces with a private copy of this machine's files
    login         a user's terminal on the first node
    disk.sh       gives a machine its files
    boot.sh       gives a machine all that a reboot renews
    programs/     stand-ins for the programs that would ask CloudLab or the internet
    single_node/  keeps all other tests on this machine, if that is a real node

/mnt/nfs is one directory that all nodes share, but no real NFS. A reboot loses no unwritten data, as a loss of power would.

By hand: cd tests && sudo ../.venv/bin/python -m cloudlab --help
"""
