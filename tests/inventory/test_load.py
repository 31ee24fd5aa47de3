from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from bootstrap import inventory
from bootstrap.errors import UsageError
from bootstrap.inventory.providers.aws import AwsSettings
from bootstrap.inventory.providers.gcp import GcpSettings
from bootstrap.inventory.providers.local import LocalSettings
from bootstrap.model.cluster import METRICS_ADDRESS, Availability, Cluster, Hook, Network, Packages, Size
from tests.inventory.cases import HERE
from tests.inventory.diagnostics import check


def _valid(name: str) -> Cluster:
    return inventory.load(HERE / "valid" / f"{name}.yml", environ={})


def _load(tmp_path: Path, body: str, **environ: str) -> Cluster:
    path = tmp_path / "c.yml"
    path.write_text(f"version: 2\ncluster: c\n{body}", encoding="utf-8")
    return inventory.load(path, environ=environ)


def test_every_key_of_a_full_inventory_is_loaded():
    cluster = _valid("contract")
    web, dmz = cluster.pools

    assert (cluster.name, cluster.provider, cluster.zones) == ("prod", "aws", ("a", "b", "c"))
    assert (web.size, web.machines) == (Size(2, 20, 3), ("m7i.large", "m6i.large"))
    assert (web.spot, web.autoscale) == ({"percent": 70, "on_demand_base": 1}, {"cpu": 60})
    assert dmz.open == ({"port": 443, "protocol": "tcp", "from": ["0.0.0.0/0"]},)
    assert (dmz.public, dmz.size.fixed, len(dmz.target_groups)) == (True, True, 1)
    assert cluster.managers.disk.size == 50
    assert cluster.managers.docker.version == "29.1.3"
    assert cluster.managers.docker.daemon["log-driver"] == "local"
    assert cluster.managers.os.sysctl == {"net.core.somaxconn": "4096"}
    assert cluster.managers.hooks.pre_docker[0].name == "mount.sh"
    assert cluster.managers.hooks.pre_docker[0].text.startswith("#!/bin/sh\n")
    assert cluster.swarm.cert_expiry == 2160 * 3600
    assert cluster.swarm.unlock_key == {"save": ("vault", "write"), "load": ("vault", "read")}
    assert (cluster.rotate_every, cluster.backup.every, cluster.backup.keep) == (86400, 21600, 28)
    assert cluster.networks == (Network("edge", encrypted=True, attachable=True, subnet="10.201.0.0/24"),)
    assert cluster.stacks[0].files[0][0] == "stacks/ingress.yml"
    assert cluster.stacks[0].env == {"TAG": "1"}
    assert cluster.registries == {"ghcr.io": {"username": "bot", "password": {"ssm": "/ci/ghcr"}}}
    assert isinstance(cluster.settings, AwsSettings)


def test_defaults_of_local(tmp_path: Path):
    cluster = _load(tmp_path, "provider: local\nmanagers: {count: 3}\npools: {web: {min: 1, max: 2}}\n")

    assert cluster.settings == LocalSettings(zones=("a", "b", "c"), memory=1 << 30)
    assert isinstance(cluster.settings, LocalSettings)
    assert cluster.settings.memory == 1 << 30
    assert cluster.zones == ("a", "b", "c")
    assert cluster.managers.availability is Availability.ACTIVE
    assert (cluster.managers.docker.packages, cluster.managers.docker.version) == (Packages.IMAGE, None)
    assert cluster.managers.image == "debian-13"
    assert cluster.pools[0].size == Size(1, 2, 1)
    assert (cluster.managers.timeouts.boot, cluster.managers.timeouts.drain) == (900, 900)
    assert (cluster.rotate_every, cluster.backup.every, cluster.protect) == (86400, None, False)


def test_metrics_are_a_setting_of_every_engine(tmp_path: Path):
    own = "docker: {daemon: {metrics-addr: '127.0.0.1:1'}}"
    cluster = _load(
        tmp_path, f"provider: local\nmetrics: true\nmanagers: {{count: 1}}\npools: {{web: {{count: 1, {own}}}}}\n"
    )

    assert cluster.metrics
    assert [one.docker.daemon["metrics-addr"] for one in cluster.groups] == [METRICS_ADDRESS, "127.0.0.1:1"]


def test_defaults_of_clouds(tmp_path: Path):
    aws = _load(tmp_path, "provider: aws\naws: {region: eu-west-1}\nmanagers: {count: 3}\npools: {web: {count: 1}}\n")
    gcp = _load(tmp_path, "provider: gcp\ngcp: {project: my-project, region: us-east1}\nmanagers: {count: 3}\n")

    assert (aws.managers.docker.packages, aws.managers.docker.version) == (Packages.DOCKER_CE, None)
    assert (aws.managers.image, aws.managers.machines) == ("ubuntu-24.04", ("t3.small",))
    assert (aws.managers.availability, aws.pools[0].availability) == (Availability.PAUSE, Availability.ACTIVE)
    assert isinstance(aws.settings, AwsSettings)
    assert (aws.settings.network.cidr, aws.settings.network.zones, aws.settings.network.egress) == (
        "10.20.0.0/16",
        ("a", "b", "c"),
        "nat",
    )
    assert isinstance(gcp.settings, GcpSettings)
    assert (gcp.managers.image, gcp.zones, gcp.settings.network.mtu) == ("debian-13", ("b", "c", "d"), 1500)
    assert gcp.managers.availability is Availability.ACTIVE


def test_long_zone_names_are_shortened():
    aws = _valid("aws-existing")
    gcp = _valid("gcp")

    assert isinstance(aws.settings, AwsSettings)
    assert aws.zones == ("a", "b", "c")
    assert aws.settings.network.subnets == {"a": "subnet-1", "b": "subnet-2", "c": "subnet-3"}
    assert aws.settings.network.cidr is None
    assert gcp.zones == ("a", "b", "c")


def test_al2023_uses_the_distribution_s_engine():
    """Docker has no packages for it."""
    cluster = _valid("aws-existing")

    assert cluster.managers.docker.packages is Packages.DOCKER_CE
    assert (cluster.pools[0].docker.packages, cluster.pools[0].docker.version) == (Packages.DISTRO, None)
    assert cluster.pools[0].spot == {"percent": 100, "on_demand_base": 0}
    assert cluster.pools[1].spot == {"percent": 70, "on_demand_base": 0}


def test_maps_are_merged_and_lists_are_replaced(tmp_path: Path):
    cluster = _load(
        tmp_path,
        """provider: ssh
single_zone: true
labels: {site: berlin, tier: none}
docker: {packages: docker-ce, version: "28.5.2", daemon: {debug: true, log-opts: {max-size: 10m, tag: x}, dns: [a, b]}}
os: {packages: [one, two], sysctl: {a.b: 1, c.d: 2}}
timeouts: {boot: 20m}
availability: pause
managers: {hosts: [{address: m}]}
pools:
  db:
    labels: {tier: db}
    docker: {daemon: {log-opts: {max-size: 20m}, dns: [c]}}
    os: {packages: [three], sysctl: {c.d: 3}}
    timeouts: {drain: 30s}
    hosts:
      - {address: a, labels: {disk: ssd, site: here}, availability: drain, docker: {packages: distro}}
      - {address: b}
""",
    )
    db = cluster.pools[0]
    own, plain = db.hosts

    assert db.labels == {"site": "berlin", "tier": "db"}
    assert db.docker.daemon == {"debug": True, "log-opts": {"max-size": "20m", "tag": "x"}, "dns": ["c"]}
    assert (db.os.packages, db.os.sysctl) == (("three",), {"a.b": "1", "c.d": "3"})
    assert (db.timeouts.boot, db.timeouts.drain, db.timeouts.healthy) == (1200, 30, 600)
    assert cluster.managers.labels == {"site": "berlin", "tier": "none"}
    assert own.labels == {"site": "here", "tier": "db", "disk": "ssd"}
    assert (own.availability, plain.availability) == (Availability.DRAIN, Availability.PAUSE)
    assert own.docker is not None
    # The version at the top is for another source of packages.
    assert (own.docker.packages, own.docker.version) == (Packages.DISTRO, None)
    assert own.docker.daemon == db.docker.daemon
    assert (plain.docker, plain.os, own.timeouts) == (None, None, None)


def test_a_pool_with_other_packages_ignores_the_version_at_the_top(tmp_path):
    """The top does not have to name docker-ce, which is the default."""
    cluster = _load(
        tmp_path,
        """provider: aws
aws: {region: eu-west-1}
docker: {version: "29.1.3"}
managers: {count: 3}
pools: {web: {count: 1, docker: {packages: distro}}}
""",
    )

    assert cluster.managers.docker.version == "29.1.3"
    assert (cluster.pools[0].docker.packages, cluster.pools[0].docker.version) == (Packages.DISTRO, None)


def test_ssh_hosts():
    cluster = _valid("ssh")
    first = cluster.managers.hosts[0]

    assert (first.address, first.name, first.zone, first.advertise, first.user) == (
        "10.0.0.11",
        "m1",
        "a",
        "10.0.0.11",
        "root",
    )
    assert cluster.managers.size == Size.of(3)
    assert cluster.managers.hosts[2].port == 2222
    assert cluster.zones == ("a", "b", "c")


def test_hosts_on_ssh_need_no_zones():
    assert _valid("ssh-no-zones").zones == ()


def test_variables_can_be_numbers_or_text(tmp_path: Path):
    body = (
        'provider: local\nmanagers:\n  count: ${N}\n  labels: {sha: "${SHA}", plain: "${NONE:-x y}", kept: "$${N}"}\n'
    )

    cluster = _load(tmp_path, body, N="5", SHA="0123456")

    assert cluster.managers.size == Size.of(5)
    assert cluster.managers.labels == {"sha": "0123456", "plain": "x y", "kept": "${N}"}


def test_variables_can_be_switches_and_limits_of_the_engine(tmp_path: Path):
    """Options of a log driver remain text, because dockerd requires it."""
    daemon = """provider: ssh
managers:
  hosts: [{address: 10.0.0.1, docker: {daemon: {mtu: "${MTU:-1400}"}}}]
docker:
  daemon:
    debug: ${DEBUG:-true}
    features: {containerd-snapshotter: "${SNAPSHOTTER:-false}"}
    default-ulimits: {nofile: {Name: nofile, Hard: "${FILES:-10}"}}
    log-opts: {max-file: "${FILES:-10}"}
"""
    managers = _load(tmp_path, daemon).managers

    assert managers.hosts[0].docker is not None
    assert managers.hosts[0].docker.daemon["mtu"] == 1400
    assert managers.docker.daemon == {
        "debug": True,
        "features": {"containerd-snapshotter": False},
        "default-ulimits": {"nofile": {"Name": "nofile", "Hard": 10}},
        "log-opts": {"max-file": "10"},
    }


def test_a_variable_can_choose_spot_machines(tmp_path: Path):
    body = (
        "provider: aws\naws: {region: eu-central-1}\nmanagers: {count: 3}\npools: {web: {count: 1, spot: '${SPOT}'}}\n"
    )

    spot = {value: _load(tmp_path, body, SPOT=value).pools[0].spot for value in ("true", "False", "70%")}

    assert spot == {
        "true": {"percent": 100, "on_demand_base": 0},
        "False": None,
        "70%": {"percent": 70, "on_demand_base": 0},
    }


def test_off_disables_rotation_and_backups():
    cluster = _valid("local")

    assert (cluster.rotate_every, cluster.backup.every) == (None, None)
    assert cluster.stacks[0].files == (("stacks/web.yml", (HERE / "valid/stacks/web.yml").read_text(encoding="utf-8")),)


def test_merge_keys_and_aliases():
    """A map's own keys take precedence over merged ones, and earlier sources over later ones."""
    web, api, jobs = _valid("anchors").pools

    assert (web.size, api.size, jobs.size) == (Size.of(2), Size.of(2), Size.of(1))
    assert (api.labels, jobs.labels) == ({"tier": "api"}, {"tier": "web"})


def test_pools_can_refer_to_blocks_that_are_ignored():
    """Their keys start with `x-`, as in compose files."""
    web, batch = _valid("extension").pools

    assert (web.size, batch.size) == (Size.of(2), Size.of(1))
    assert web.labels == batch.labels == {"size": "small"}


def test_a_hook_without_an_interpreter_runs_with_sh():
    assert _valid("bare-hook").managers.hooks.pre_join == (Hook("bare.sh", "#!/bin/sh\necho no interpreter\n"),)


def test_the_error_counts_all_problems_and_shows_fifty():
    with pytest.raises(inventory.InvalidInventory) as raised:
        inventory.load(HERE / "invalid/more-than-fifty.yml", environ={})

    assert (len(raised.value.diagnostics), raised.value.total) == (50, 60)
    assert (raised.value.exit_code, raised.value.code) == (2, raised.value.diagnostics[0].code)
    assert raised.value.what.endswith("and 59 more")


def test_a_problem_has_the_keys_of_the_json_output():
    problem = check(HERE / "invalid/managers-two.yml", environ={})[0]

    assert problem.document() == {
        "file": str(HERE / "invalid/managers-two.yml"),
        "line": 5,
        "col": 19,
        "code": "E031",
        "severity": "error",
        "where": "managers.count",
        "what": "2 managers do not tolerate more failures than 1",
        "hint": "use 1 or 3, or set allow_even: true at the top level",
    }


def test_an_unknown_provider_has_no_starter_file():
    with pytest.raises(UsageError, match="unknown provider 'azure'") as raised:
        inventory.starter("azure")

    assert (raised.value.code, raised.value.fix) == ("E059", "use one of aws, gcp, ssh, local")


def test_words_and_times_in_quotes_are_text():
    managers = inventory.load(HERE / "valid/yaml-1.2.yml", environ={}).managers
    labels = managers.labels

    assert (labels["country"], labels["switch"], labels["block"]) == ("NO", "on", "yes")
    assert (labels["time"], labels["release"], labels["octal"]) == ("12:30:45", "1.10", "010")
    assert (labels["ports"], labels["range"], labels["wait"]) == ("8080:80", "10.0.0.0/8", "90s")
    assert managers.docker.daemon == {"log-opts": {"mode": "off"}}


def test_a_word_from_the_environment_is_text(tmp_path: Path):
    path = tmp_path / "c.yml"
    path.write_text("version: 2\ncluster: c\nprovider: local\nmanagers: {count: 3}\nlabels:\n  a: ${A}\n")

    assert inventory.load(path, environ={"A": "no"}).managers.labels == {"a": "no"}


@pytest.mark.process
def test_the_package_imports_yaml_only_when_needed():
    """Otherwise `bootstrap --help` would be slow."""
    code = (
        "import sys, bootstrap.inventory.providers;"
        "print([name for name in ('ruamel', 'jsonschema', 'difflib') if name in sys.modules])"
    )

    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout == "[]\n"


def test_pools_can_share_a_variable_number(tmp_path: Path) -> None:
    body = "provider: local\nmanagers: {count: 3}\nx-s: &s {count: '${N}'}\npools:\n  web: *s\n  batch: *s\n"
    assert [one.size for one in _load(tmp_path, body, N="2").pools] == [Size.of(2), Size.of(2)]


def test_stacks_can_share_secrets_from_the_environment(tmp_path: Path) -> None:
    (tmp_path / "w.yml").write_text("services: {a: {image: x}}\n")
    stacks = "x-db: &db {URL: '${URL}'}\nstacks:\n  web:\n    files: [w.yml]\n    env: *db\n"
    url = "postgres://app:pw@db/app"
    cluster = _load(tmp_path, f"provider: local\nmanagers: {{count: 3}}\n{stacks}", URL=url)
    assert cluster.stacks[0].env == {"URL": url}
