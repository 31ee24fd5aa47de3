"""The sequences of `up` and of other commands with several phases. Begin with up.py.

A module that is named after a command has its sequence; the others have shared phases. They ask and print through
`Console`.
"""
