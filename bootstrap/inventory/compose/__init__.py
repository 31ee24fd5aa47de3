"""Reads the compose files of a stack as Docker does, and writes what Docker's client on a manager gets.

`reading` has the steps. `docker stack deploy` is the measure for what is valid; what `docker compose` accepts in
addition is corrected if it has only one meaning.
"""
