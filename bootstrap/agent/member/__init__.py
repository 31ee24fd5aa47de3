"""This node: its boot, its engine settings, and joining and staying in the swarm."""
