"""Backups, and continuing a swarm that has lost its quorum or all managers."""
