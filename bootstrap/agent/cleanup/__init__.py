"""Keep this node's disk from filling up with what the swarm's tasks leave behind. Begin to read at cleaner.py."""
