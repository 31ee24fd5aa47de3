"""The swarm as a manager sees it: its nodes and their health, its networks, and the lease for changes."""
