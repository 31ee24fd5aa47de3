"""The provider `aws`: machines of Auto Scaling groups, which install Docker and join the swarm on their own."""
