"""What runs on the swarm: stacks, their images and data, HTTPS, backups, alerts and logs.

The phases in core/ call these features by name.
"""
