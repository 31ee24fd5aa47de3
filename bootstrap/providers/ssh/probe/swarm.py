"""The probe's fragments about the engine's swarm directory, each followed by the parser of its output.

The file ROOT exists only if the engine's data is not in /var/lib/docker, and names the other place.
"""

from __future__ import annotations

import base64

from bootstrap.providers.ssh.paths import PROGRESS, ROOT
from bootstrap.providers.ssh.probe.text import Output, fill

# Prints the flag `outside` if the engine has left its swarm: `docker swarm leave` empties the swarm's directory.
OUTSIDE = fill(
    r"""
[ -e /var/lib/docker/swarm/certificates ] || [ ! -d /var/lib/docker/swarm ] || [ -e @ROOT@ ] || echo outside
""",
    ROOT=ROOT,
)


def parse_progress(output: Output) -> str:
    """Return the last step that the host has reached since its boot: "boot", "engine", "joining", "joined", or "".

    The step is read from the file PROGRESS. If the engine has left the swarm, "joined" is corrected to "engine": the
    agent, which writes the file, and the managers notice that up to 15 s late.
    """
    progress = output.files.get(PROGRESS, "")
    if progress == "joined" and "outside" in output.words:
        return "engine"
    return progress


# Prints `manager-certificate BASE64` if the engine has a raft log.
# A node's certificate has the ID of its swarm. It is public, and reading it is much faster than asking the engine.
CERTIFICATE = fill(
    r"""
swarm=/var/lib/docker/swarm
[ ! -e @ROOT@ ] || swarm=$(sed -n 's/.*"root": "\([^"]*\)".*/\1/p' @ROOT@)/swarm
[ ! -d "$swarm/raft" ] || echo "manager-certificate $(sed '/END/,$d; /BEGIN/d' "$swarm/certificates/swarm-node.crt" 2>/dev/null | tr -d '\n')"
""",
    ROOT=ROOT,
)


def parse_certificate(output: Output) -> bytes:
    """Return a manager's certificate in DER; empty for other hosts."""
    try:
        return base64.b64decode(output.words.get("manager-certificate", ""), validate=True)
    except ValueError:  # the engine is writing the file
        return b""
