"""Turns the block `https` into a stack of two services, whose scripts are in `files`.

The certificate service obtains all certificates, and the proxies pass it the authority's challenges. The agents of the
entry nodes configure both: see agent/https.
"""
