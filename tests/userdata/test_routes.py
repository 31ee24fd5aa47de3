"""The routes with which a machine on GCP accepts packets for a load balancer's address."""

from __future__ import annotations

import json

import pytest

from bootstrap.lab.host import HostRunner
from bootstrap.providers.gcp.context import node_target
from bootstrap.userdata import agent_units, render
from tests.lab.live import Live, booted, output_of, until
from tests.providers.gcp.runs import gcp_cluster
from tests.userdata.cases import AGENT, pool, script

ROUTE = "local 192.0.2.5 dev eth0"


def network_files(text):
    return {path: content for path, content in agent_units(text).items() if "networkd" in path + content}


def gcp_files():
    cluster = gcp_cluster()
    return network_files(render(cluster, pool("worker", "image"), node_target(cluster), agent=AGENT))


@pytest.fixture
def host(tmp_path, monkeypatch):
    """A host with the defaults of systemd-networkd, which Google's images have, and the guest agent's route."""
    monkeypatch.setenv("BOOTSTRAP_LOCAL_DIR", str(tmp_path))
    live = Live("routes")
    try:
        until(booted, record := live.add(1))
        output_of(record, "cd /etc/systemd; rm -r networkd.conf.d; sed -i /KeepConfiguration/d network/*.network")
        restart(record)
        output_of(record, f"ip route add {ROUTE} proto 66")
        yield record
    finally:
        live.down()


def restart(host, how="systemctl restart systemd-networkd"):
    output_of(host, f"{how}; sleep 2; /lib/systemd/systemd-networkd-wait-online --interface=eth0 --timeout=30")


def has_route(host):
    return ROUTE in output_of(host, "ip route show table local proto 66")


def test_only_machines_on_gcp_get_settings_for_networkd():
    assert "ManageForeignRoutes=no" in "".join(gcp_files().values())
    assert [network_files(script(one, pool("worker", "image"))) for one in ("aws", "local", "ssh")] == [{}] * 3


@pytest.mark.lab
@pytest.mark.slow
def test_the_route_survives_systemd_networkd(host):
    restart(host)
    assert not has_route(host)

    output_of(host, f"ip route add {ROUTE} proto 66")
    for path, content in gcp_files().items():
        write = 'mkdir -p "${0%/*}" && cat >"$0" && systemctl daemon-reload'
        assert HostRunner(host).run(["sh", "-c", f"umask 022; {write}", path], stdin=content).code == 0
    restart(host, "systemctl mask --runtime bootstrap-routes; systemctl restart systemd-networkd")
    assert has_route(host)

    output_of(host, "systemctl unmask --runtime bootstrap-routes; rm /run/bootstrap-routes")
    restart(host, "systemctl stop systemd-networkd; ip address flush dev eth0; systemctl start systemd-networkd")
    until(has_route, host, timeout=10)
    assert json.loads(output_of(host, "ip -j route show default"))[0]["dev"] == "eth0"
