"""How the internet reaches the entry nodes of `https` on a cloud: what a provider offers, and what all clouds share."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, runtime_checkable


@runtime_checkable
class Exposing(Protocol):
    """A provider whose entry nodes are not reached at `Instance.address`, which is private."""

    def dns_targets(self) -> Sequence[str]:
        """Where the DNS records of the sites must point. Empty if there is no such address yet.

        With `https.load_balancer`, this is the load balancer's DNS name (for a CNAME record) or its IP address. Otherwise
        these are the public IP addresses of the entry nodes.
        """
        ...
