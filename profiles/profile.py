"""m510 nodes on one 10 GbE LAN, ready to build and measure batchkv.

Instructions:
Wait until the startup command of every node has finished; its output is in `/local/setup.log`. Then log in to `node0`:

    cd /local/repository
    ./run-cluster.sh
    ./run-study.sh course

The study goes on if you log out. After a reboot, the same command resumes it.
Copy the folder `/local/repository/studies/course` before the experiment expires.
It has `report.html`, the charts as PDFs, and the data.
"""

# CloudLab shows the text above. Its portal may run this file with Python 2.7, so the types are in comments.

import geni.rspec.emulab  # noqa: F401 (it adds Emulab's methods to LANs)
from geni import portal
from geni.rspec import pg

NODES_MIN = 2
# The addresses of the LAN, which setup.sh knows too.
SUBNET = "10.10.1."
NODES_MAX = 254
IMAGE = "urn:publicid:IDN+emulab.net+image+emulab-ops//UBUNTU24-64-STD"
SETUP = "sudo /local/repository/profiles/setup.sh"


def bind_parameters(context):
    # type: (portal.Context) -> tuple[int, bool]
    """The number of nodes, and whether they must share a switch."""
    context.defineParameter("nodes", "Number of m510 nodes", portal.ParameterType.INTEGER, 8)
    context.defineParameter(
        "one_switch",
        "All nodes on one switch",
        portal.ParameterType.BOOLEAN,
        True,
        longDescription="Other experiments share the links between switches. Turn this off if no switch has enough free nodes.",
    )
    parameters = context.bindParameters()
    if not NODES_MIN <= parameters.nodes <= NODES_MAX:
        message = "{} nodes were requested: choose {} to {}".format(parameters.nodes, NODES_MIN, NODES_MAX)
        context.reportError(portal.ParameterError(message, ["nodes"]))
    context.verifyParameters()
    return parameters.nodes, parameters.one_switch


def add_node(request, lan, index):
    # type: (pg.Request, pg.LAN, int) -> None
    node = request.RawPC("node{}".format(index))
    node.hardware_type = "m510"
    node.disk_image = IMAGE
    node.addService(pg.Execute(shell="bash", command=SETUP))
    interface = node.addInterface("eth1")
    interface.addAddress(pg.IPv4Address(SUBNET + str(index + 1), "255.255.255.0"))
    lan.addInterface(interface)


def main():
    # type: () -> None
    context = portal.Context()
    nodes, one_switch = bind_parameters(context)
    request = context.makeRequestRSpec()
    lan = request.LAN("lan")
    lan.setNoBandwidthShaping()
    if one_switch:
        lan.setNoInterSwitchLinks()
    for index in range(nodes):
        add_node(request, lan, index)
    context.printRequestRSpec(request)


main()
