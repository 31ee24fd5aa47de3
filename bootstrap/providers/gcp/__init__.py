"""The provider `gcp`: machines of managed instance groups, which install Docker and join the swarm on their own."""
