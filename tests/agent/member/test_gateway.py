"""Docker's bridges and the routes of the host."""

from __future__ import annotations

import socket
import struct
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from bootstrap.agent.engine import routes
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.member import gateway
from tests.agent.fakes import Cluster, Host

USUAL = ["0.0.0.0/0 eth0 via", "10.91.0.0/24 eth0", "172.17.0.0/16 docker0"]
BRIDGE = "172.18.0.0/16 docker_gwbridge"


def write(host: Host, path: str, text: str) -> None:
    file = Path(host.context.paths.at(path))
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


def set_routes(host: Host, *more: str) -> None:
    """Each route is `RANGE DEVICE`, followed by `via` if it has a gateway."""
    lines = ["Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT"]
    for target, device, *via in map(str.split, [*USUAL, *more]):
        to, mask = (
            struct.unpack("I", socket.inet_aton(part))[0] for part in IPv4Network(target).with_netmask.split("/")
        )
        lines.append(f"{device}\t{to:08X}\t{len(via):08X}\t{3 if via else 1:04X}\t0\t0\t0\t{mask:08X}\t0\t0\t0")
    write(host, "/proc/net/route", "\n".join(lines) + "\n")


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Cluster(tmp_path, managers=1, workers=0).hosts["i-01"]


def create(host: Host) -> str | None:
    """The subnet that the bridge gets; None if the engine chooses it."""
    gateway.create(host.context)
    ranges = host.engine.bridges.get("docker_gwbridge", {}).get("IPAM", {}).get("Config")
    return ranges[0]["Subnet"] if ranges else None


@pytest.mark.parametrize(
    ("more", "subnet"),
    [
        ([], None),
        (["10.77.0.0/24 vpn0 via", "172.18.5.0/24 eth1"], None),
        (["0.0.0.0/1 vpn0 via", "128.0.0.0/1 vpn0 via"], None),
        (["172.18.5.0/24 vpn0 via"], "172.19.0.0/16"),
        (["172.18.5.0/24 vpn0 via", "172.19.0.0/16 br-0123456789ab"], "172.20.0.0/16"),
        (["172.16.0.0/12 vpn0 via", "172.18.5.0/24 vpn0 via"], None),
        (["172.16.0.0/12 vpn0 via"], None),
        (["172.18.0.0/15 vpn0 via"], "172.20.0.0/16"),
    ],
)
def test_a_new_bridge_avoids_the_routes_that_the_engine_ignores(
    host: Host, more: list[str], subnet: str | None
) -> None:
    set_routes(host, *more)
    assert create(host) == subnet


def test_it_also_avoids_name_servers_and_the_overlay_networks(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    set_routes(host, "172.18.5.0/24 vpn0 via")
    write(host, "/etc/resolv.conf", "nameserver 172.19.0.2\nnameserver ::1\nnameserver 1.2.3.400\n")
    monkeypatch.setitem(host.context.config["swarm"], "address_pool", "172.20.0.0/16")
    assert create(host) == "172.21.0.0/16"


def test_it_stays_within_the_pools_of_the_engine(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    set_routes(host, "10.50.0.128/25 vpn0 via")
    monkeypatch.setattr(host.engine, "info", lambda: {"DefaultAddressPools": [{"Base": "10.50.0.0/16", "Size": 24}]})
    assert create(host) == "10.50.1.0/24"


@pytest.mark.parametrize(("route", "subnet"), [("172.18.5.0/24", "172.19.0.0/16"), ("172.25.5.0/24", None)])
def test_the_bridge_of_an_earlier_swarm_is_replaced_only_if_it_hides_a_route(
    host: Host, route: str, subnet: str | None
) -> None:
    host.engine.bridges["docker_gwbridge"] = {}
    set_routes(host, BRIDGE, f"{route} vpn0 via")
    assert create(host) == subnet


def test_only_routes_that_overlap_the_range_of_a_bridge_are_hidden(host: Host) -> None:
    harmless = ["172.20.0.0/14 vpn0 via", "172.18.9.0/24 docker_gwbridge via", "172.18.8.0/24 *"]
    set_routes(host, BRIDGE, *harmless, "172.18.0.0/15 vpn0 via", "172.18.5.0/24 vpn0 via", "172.17.3.0/24 eth1")

    assert routes.find_hidden(host.context.paths) == [
        {"bridge": "docker_gwbridge", "subnet": "172.18.0.0/16", "route": "172.18.5.0/24"},
        {"bridge": "docker_gwbridge", "subnet": "172.18.0.0/16", "route": "172.18.0.0/15"},
        {"bridge": "docker0", "subnet": "172.17.0.0/16", "route": "172.17.3.0/24"},
    ]


@pytest.mark.parametrize(("seconds", "subnet"), [(3, "172.19.0.0/16"), (1000, None)])
def test_the_old_bridge_gets_some_time_to_lose_its_endpoints(
    host: Host, monkeypatch: pytest.MonkeyPatch, seconds: int, subnet: str | None
) -> None:
    def delete(*path: str) -> None:
        if host.context.clock.now() < until:
            raise EngineError("network docker_gwbridge has active endpoints", status=403)
        real(*path)

    real = host.engine.delete
    until = host.context.clock.now() + seconds
    monkeypatch.setattr(host.engine, "delete", delete)
    host.engine.bridges["docker_gwbridge"] = {}
    set_routes(host, BRIDGE, "172.18.5.0/24 vpn0 via")

    assert create(host) == subnet


def test_pools_that_a_reload_has_emptied_are_read_from_the_file(host: Host, monkeypatch: pytest.MonkeyPatch):
    engine = host.context.engine
    info = {**engine.info(), "DefaultAddressPools": [{"Base": "", "Size": 24}]}
    monkeypatch.setattr(type(engine), "info", lambda _: info)
    file = Path(host.context.paths.daemon)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text('{"default-address-pools": [{"base": "172.28.0.0/16", "size": 24}]}')
    set_routes(host, "172.28.0.0/24 eth0 via")

    assert create(host) == "172.28.1.0/24"
