"""Create a Docker Swarm from one inventory file.

cli         one click command per module; shows events, plans and tables
engine      compares wanted and existing resources, applies the plan, waits
providers   list wanted and existing resources: aws, gcp, ssh, local
swarm       nodes, networks and stacks, read and changed through the agent
lab         hosts in namespaces on one machine, for `local` and the tests
clouds      call the cloud's SDK, and translate its errors
userdata    the script that turns a machine into a node
inventory   reads the inventory and reports all its problems at once
remote      runs commands on a node
agent       runs on the nodes; uses only the standard library
model       Cluster, Resource, Plan, Secret
"""

__version__ = "0.3.0"
