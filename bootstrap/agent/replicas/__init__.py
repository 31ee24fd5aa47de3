"""Let the replicas of services follow their load.

following  one round on the leader: it reads the services and tasks, and writes the new numbers
load       the load of a service, from its tasks and the nodes' reports
rule       the number of replicas for that load
"""
