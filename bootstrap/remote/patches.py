"""The only uses of paramiko's private interfaces. Each gives behaviour that no public interface gives.

tests/remote/test_patches.py fails if paramiko changes what a patch relies on, or if the patch is no longer needed.
"""

from __future__ import annotations

import socket

import paramiko

AGENT_TIMEOUT = 60.0  # seconds: an ssh agent may ask its user for permission


class AgentAtSocket(paramiko.agent.AgentSSH):  # type: ignore[misc] # it has no types
    """The ssh agent at a given socket, for `IdentityAgent`.

    `paramiko.Agent` connects only to SSH_AUTH_SOCK. That variable cannot be changed for one login, because hosts with
    different agents log in at the same time.
    """

    def __init__(self, path: str) -> None:
        super().__init__()
        self._socket = socket.socket(socket.AF_UNIX)
        try:
            self._socket.settimeout(AGENT_TIMEOUT)
            self._socket.connect(path)
            self._connect(self._socket)  # private in paramiko: it lists the keys, which then sign through this socket
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Close the connection to the agent."""
        self._socket.close()
