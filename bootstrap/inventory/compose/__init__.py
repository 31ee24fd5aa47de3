"""Reads a stack's compose files, and writes what Docker's client on a manager gets. Start with reading.py.

`docker stack deploy` defines what is valid. What only `docker compose` accepts is corrected if it has one meaning.
"""
