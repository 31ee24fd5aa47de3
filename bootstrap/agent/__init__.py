"""The agent: the program on each node that talks to the Docker engine. Python >= 3.9, standard library only.

It runs as one zipapp on the node; the command line and the tests import it as a package. It imports nothing else of
`bootstrap`. Modules that are rarely needed are imported inside functions, to save memory and start time.

Each line imports only from those below it:

__main__, reconcile  one command, or the main loop
commands/            what the command line runs on a node
recovery/            backups of the swarm, restoring them, and a lost quorum
alerts/, backups/    messages to people; backups of volumes and databases
replicas/            the number of replicas for the load of a service
leader/              labels, removals, tokens, scaling, and moves of tasks
https/               the stack that serves the sites: its secrets, certificates, proxies and state
member/, stacks/     this node's boot, settings and membership; compose stacks
swarm/, logs/        nodes, their health, networks, and the lease for changes; the logs of tasks
loops                the runner of the main loop and of each *_loop module
this_node, context   what this machine remembers; its engine, store and metadata service
aws/, gcp/           each cloud's store and metadata service
metadata, store/     their interfaces, the other stores, and the control object
engine/              Docker's API and unit
guard, log_entry     the rules of the quorum; the messages of containers
protocol/            what the agent and the command line exchange
"""
