"""Two rented servers with the inventory of `init`, and a stranger on their network. The tests build on each other."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from bootstrap.lab import command, network
from tests.e2e.face import Face, eventually
from tests.e2e.isolation import isolated
from tests.e2e.kernel import disk, hosts, ufw

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.alone]

NETWORK = "192.88.99.0/24"  # assigned to nobody
PUBLIC = {"h1": "192.88.99.11", "h2": "192.88.99.12"}
STRANGER = "192.88.99.13"
ADD_ADDRESS = """\
set -e; link=$(ip -o route show default | cut -d ' ' -f 5); ip address add {0}/24 dev $link
if [ -e /etc/address ]; then echo address add {0}/24 dev $link >>/etc/address; else
mkdir -p /etc/systemd/network/10-eth0.network.d
printf '[Network]\\nAddress={0}/24\\n' >/etc/systemd/network/10-eth0.network.d/public.conf; fi
"""
IMAGE = "127.0.0.1:1/tiny:1"
IMPORT = f"""\
#!/bin/sh
tar -chf - /usr/bin/perl $(ldd /usr/bin/perl | grep -o '/[^ ]*lib[^ ]*') | docker import - {IMAGE}
"""
LISTEN = '$$|=1; socket(S,2,1,0); setsockopt(S,1,2,1); bind(S,pack("Snx12",2,{port})); listen(S,50);'
DATABASE = LISTEN.format(port=5432) + ' while (accept(C,S)) { sysread(C,$$_,99); syswrite(C,"rows"); close C }'
WEB = LISTEN.format(port=80) + (
    ' while (accept(C,S)) { sysread(C,$$_,999); socket(D,2,1,0); setsockopt(D,1,21,pack("qq",2,0)); $$rows="";'
    ' connect(D,pack("Sna4x8",2,5432,scalar gethostbyname("db"))) and syswrite(D,"password=made-up") and sysread(D,$$rows,99);'
    ' syswrite(C,"HTTP/1.0 200 OK\\r\\n\\r\\n$$rows"); close D; close C }'
)


def describe_service(program, host, **more):
    placement = {"constraints": [f"node.labels.bootstrap.name == {host}"]}
    command = ["perl", "-e", program]
    return {"image": IMAGE, "command": command, "stop_grace_period": "1s", "deploy": {"placement": placement}, **more}


class Site:
    """`write` saves changes of `inventory` and `project`."""

    def __init__(self, running):
        self.hosts = running
        self.face = Face(running.folder / "cluster.yml")
        self.compose = running.folder / "compose.yml"
        services = {"db": describe_service(DATABASE, "h2"), "web": describe_service(WEB, "h1", ports=["8000:80"])}
        self.project = {"services": services}
        self.compose.write_text(json.dumps(self.project))
        (running.folder / "image.sh").write_text(IMPORT)
        self.face.run("init", "--provider", "ssh", str(self.face.file))
        self.inventory = YAML(typ="safe").load(self.face.file)
        h1, h2 = ({"name": name, "address": address} for name, address in running.addresses.items())
        self.inventory.update(cluster=hosts.CLUSTER, docker={"packages": "image"}, hooks={"pre_join": ["image.sh"]})
        self.inventory["ssh"].update(user="root", key="id", known_hosts="known_hosts", become={"method": "none"})
        self.inventory["ssh"]["network"]["advertise"] = NETWORK
        self.inventory["managers"].update(hosts=[h1], availability="active")
        self.inventory["pools"]["web"]["hosts"] = [h2]
        self.write()

    def write(self):
        self.compose.write_text(json.dumps(self.project))
        self.face.file.write_text(json.dumps(self.inventory))

    def look(self):
        """Return what the stranger sees once the site answers on both hosts: see stranger.py."""

        def attempt():
            argv = [*hosts.IN_LAN, sys.executable, str(Path(__file__).with_name("stranger.py")), *PUBLIC.values()]
            seen = json.loads(subprocess.check_output(argv, timeout=120))
            assert seen["answers"] == ["rows", "rows"], seen
            return seen

        try:
            return eventually("the site answers", attempt, 300)
        except AssertionError as error:
            error.add_note(f"the hosts' networks are in {[self.hosts.describe_network(name) for name in PUBLIC]}")
            raise

    def problems(self):
        return self.face.status()["problems"]


def is_closed(seen):
    return (seen["open"], seen["plain"], seen["esp"] > 0) == ([[22, 8000], [22, 8000]], [], True)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shop", numbered=False)  # `init` names the stack after it
    files = ufw.download(tmp_path_factory.mktemp("ufw"))  # these two need the outside
    if not hosts.machine_has_ipvs_and_esp():
        disk.ensure()
    with isolated(), hosts.running(folder) as running:
        command.run([*hosts.IN_LAN, "ip", "address", "add", f"{STRANGER}/24", "dev", network.BRIDGE])
        for name, address in PUBLIC.items():
            running.run(name, ADD_ADDRESS.format(address))
        ufw.on_both(running, ufw.ENABLE, files)
        yield Site(running)


def test_without_esp_up_refuses_before_it_deploys(site):
    error = site.face.json("up", "--yes", code=1)["error"]

    assert error["code"] == "network_blocked"
    assert all(cure in error["fix"] for cure in ("protocol 50", "private network", "`ssh.network.encrypted: false`"))
    assert site.hosts.run("h1", "docker service ls --quiet") == ""


def test_the_user_can_ask_for_plain_text(site):
    site.inventory["ssh"]["network"]["encrypted"] = False
    site.write()

    site.face.up()

    assert site.look()["plain"] == ["GET /private", "password=made-up"]
    assert site.problems() == []


def test_plain_networks_are_a_problem_that_does_not_block_up(site):
    del site.inventory["ssh"]["network"]["encrypted"]
    site.write()

    site.face.up()

    assert [problem["code"] for problem in site.problems()] == ["network_plain", "network_plain"]


def test_the_cures_of_status_encrypt_the_networks(site):
    for address in PUBLIC.values():
        ufw.on_both(site.hosts, f"ufw allow proto esp from {address}")
    stack, ingress = site.problems()
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "BOOTSTRAP_YES": "1"}

    for line in re.findall(r"`((?:echo y \| )?bootstrap .*?)`", ingress["fix"]):
        done = subprocess.run(["sh", "-c", line], env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, (line, done.stdout, done.stderr)
    assert "`networks.default` of stack shop `name: shop_default-2`" in stack["fix"]
    site.project["networks"] = {"default": {"name": "shop_default-2"}}
    site.write()
    site.face.up()

    assert site.problems() == []
    assert is_closed(site.look())


def test_a_new_cluster_is_closed(site):
    site.face.json("down", "--yes")
    del site.project["networks"]
    site.write()

    site.face.up()

    assert is_closed(site.look())
    assert (site.problems(), site.face.plan()["changes"]) == ([], [])


def test_it_stays_closed_after_a_reboot_and_a_reload_of_ufw(site):
    boots = {name: site.hosts.boot_id(name) for name in PUBLIC}
    ufw.on_both(site.hosts, "systemd-run --on-active=1 --timer-property=AccuracySec=1 systemctl reboot")
    eventually("the next boots", lambda: all(site.hosts.boot_id(name) != boots[name] for name in PUBLIC), 600)
    site.face.healthy(600)
    assert is_closed(site.look())

    ufw.on_both(site.hosts, "ufw reload")

    assert is_closed(site.look())


def test_the_rules_that_encrypt_return_after_a_reload_has_deleted_them(site):
    """firewalld deletes them, and the engine restores only those of the other tables."""
    listing = "iptables -w -t mangle -S OUTPUT; iptables -w -S INPUT | grep -e '--pol none' | sort"
    before = {name: site.hosts.run(name, listing) for name in PUBLIC}
    drops = "iptables -w -S INPUT | sed -n '/--pol none/s/^-A/-D/p'"
    flush = f"{{ echo '*filter'; {drops}; printf 'COMMIT\\n*mangle\\n-F\\nCOMMIT\\n'; }} >/run/flush"

    ufw.on_both(site.hosts, f"{flush}; iptables-restore --noflush /run/flush")

    eventually("they return", lambda: before == {name: site.hosts.run(name, listing) for name in PUBLIC})
    assert is_closed(site.look())
    assert "restoring 2 rules" in site.hosts.run("h1", "journalctl -u bootstrap-agent")
