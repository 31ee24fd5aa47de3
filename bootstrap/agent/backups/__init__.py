"""Backups of volumes and databases. The leader runs restic in jobs, for one run at a time.

Begin with stored.py for the state, runs.py for the kinds of runs, and steps.py for what they share.
"""
