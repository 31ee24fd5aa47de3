"""Turns the block `https` into a stack of two services. `files` has their script and Caddy's templates.

The certificate service obtains all certificates. The proxies on the entry nodes pass it the authority's challenges, and
load their configuration with the certificates from it. The agent's part is in `bootstrap.agent.https`.
"""
