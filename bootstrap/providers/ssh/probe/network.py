"""The probe's fragments about addresses and bridges, each followed by the parser of its output."""

from __future__ import annotations

import re

from bootstrap.providers.ssh.paths import DAEMON
from bootstrap.providers.ssh.probe.text import Output, fill

DOCKER_BRIDGES = re.compile(r"docker0|docker_gwbridge|br-[0-9a-f]{12}")  # bridges that Docker creates
BRIDGE_PREFIXES = ("br-", "docker", "veth")

# Prints a line such as `2: eth0    inet 10.0.0.5/24 ...` for each address.
ADDRESSES = "ip -o -4 address show scope global"


def parse_addresses(output: Output, *, of_bridges: bool) -> tuple[str, ...]:
    """Return the addresses with their prefix lengths: those of ordinary links, or else of bridges that are not Docker's."""
    addresses = []
    for link, address in re.findall(r"^\d+: (\S+) +inet (\S+) ", output.text, re.MULTILINE):
        if not DOCKER_BRIDGES.fullmatch(link) and link.startswith(BRIDGE_PREFIXES) == of_bridges:
            addresses.append(address)
    return tuple(addresses)


# Prints `client ADDRESS ROUTE...`, and sets $client to the address without a `%link` at its end.
# sshd sets SSH_CONNECTION to the client's address and port, then the host's. With a jump host, that is the client.
CLIENT = fill(r"""
set -- $SSH_CONNECTION; client=${1%%\%*}
[ -z "$client" ] || echo "client $client $(ip -o route get fibmatch "$client" from "$3" 2>/dev/null)"
""")


def parse_client(output: Output) -> str:
    return output.words.get("client", "").partition(" ")[0]


def parse_client_route(output: Output) -> tuple[str, ...]:
    return tuple(output.words.get("client", "").split()[1:])


# Finds the bridges that a stopped engine would create when it starts. Reads $runs of engine.RUNS, and $client of CLIENT.
# - Prints `stored-bridges` with a `"AddressIPv4":"RANGE"..."BridgeName":"NAME"` for each one in the engine's database.
# - Prints `flagged-ranges` with a `--FLAG"RANGE` for each range among the engine's flags. The quote lets one `grep`
#   find ranges there, in the database and in daemon.json.
# - Sets $exposed to "exposed" if the start could cut off the client, and else to "". That is so if the client begins
#   like one of these ranges, or is in the usual range of docker0.
BRIDGES = fill(
    r"""
exposed=
[ "$runs" ] || {
  root=$(sed -n 's/.*"data-root" *: *"\([^"]*\)".*/\1/p' @DAEMON@ 2>/dev/null)
  stored=$(LC_ALL=C grep -aos '"AddressIPv4":"[0-9./]*"[^}]*"BridgeName":"[^"]*"' "${root:-/var/lib/docker}/network/files/local-kv.db" | tr '\n' ' ')
  echo "stored-bridges $stored"
  flags=$({ systemctl cat docker.service; cat /etc/default/docker /etc/sysconfig/docker; } 2>/dev/null | grep -v '^ *#' |
    grep -oE -e '--(bip|fixed-cidr|default-address-pool)[= ][^ ]*[0-9]/[0-9]+' | sed 's/[= ].*[=" ]/ /; s/[= ]/"/' | tr '\n' ' ')
  echo "flagged-ranges $flags"
  ! echo "$stored$flags" | grep -qs "\"${client%%[.:]*}[.:][0-9a-f.:]*/[0-9]" - @DAEMON@ || exposed=exposed
  case $client in 172.17.*) exposed=exposed ;; esac
}
""",
    DAEMON=DAEMON,
)


def parse_stored_bridges(output: Output) -> tuple[tuple[str, str], ...]:
    """Return (address with prefix, name) of each bridge in the database of a stopped engine."""
    line = output.words.get("stored-bridges", "")
    return tuple(re.findall(r'"AddressIPv4":"([^"]+)"[^ ]*"BridgeName":"([^"]+)"', line))


def parse_flagged_ranges(output: Output) -> tuple[tuple[str, str], ...]:
    """Return (flag, range) for each range among the flags of a stopped engine."""
    return tuple(re.findall(r'(--[a-z-]+)"(\S+)', output.words.get("flagged-ranges", "")))
