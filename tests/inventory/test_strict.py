"""`--strict` fails for each warning, so following its hint must silence it. What cannot be silenced is a remark."""

import re

import pytest

from bootstrap import inventory
from bootstrap.core.plan.refusals import find_refusals
from bootstrap.inventory.diagnostics import MAX_DIAGNOSTICS, MAX_SHOWN, diagnostic_at, shown_diagnostics
from bootstrap.swarm.view import Silence
from tests.compatibility.surface import constants
from tests.inventory.diagnostics import check
from tests.support.pages import ROOT

THREE = "managers: {count: 3}\n"
LOCAL = f"provider: local\n{THREE}"
AWS = f"provider: aws\n{THREE}aws: {{region: eu-central-1}}\n"
GCP = f"provider: gcp\n{THREE}gcp: {{project: my-project, region: europe-west3}}\n"
SSH = "provider: ssh\nmanagers: {hosts: [{address: 10.0.0.1}, {address: 10.0.0.2}, {address: 10.0.0.3}]}\n"
STACK = "stacks: {s: s.yml}\n"
PROJECT = "stacks: {s: {files: [s.yml], compose: true}}\n"
SITE = "https: {pool: web, tls: internal, sites: {a.example.com: 's_web:80'}}\n"
REDIRECT = "https: {pool: web, sites: {a.example.com: {redirect: 'https://example.org'}}}\n"
WEB = "pools: {web: {count: 2}}\n"
BACKUP = "backup: {to: 's3:example.com/b', password: {env: P}, %s}\n"
KEYS = "env: {AWS_ACCESS_KEY_ID: {env: A}, AWS_SECRET_ACCESS_KEY: {env: B}}"
START_FIRST = "deploy: {update_config: {order: start-first}}"
AUTOSCALED = "deploy: {labels: {bootstrap.autoscale.min: '1', bootstrap.autoscale.max: '%s', bootstrap.autoscale.cpu: '70'}, resources: %s}"


def aws(keys):
    return AWS.replace("eu-central-1", f"eu-central-1, {keys}")


def isolated(image="image: ami-0123456789abcdef0\ndocker: {packages: image}\n"):
    return aws("network: {egress: none}") + image


def service(keys, head=LOCAL + STACK, rest="", image="app:1"):
    """An inventory and its stack `s`, which has the service `web`."""
    return {"c.yml": head, "s.yml": f"services: {{web: {{image: '{image}', {keys}}}}}\n{rest}"}


def with_volume(keys, head=LOCAL + STACK, target="/data", options=""):
    return service(f"volumes: ['db:{target}'], {keys}", head, f"volumes: {{db: {{{options}}}}}\n")


NFS = "driver_opts: {type: nfs, o: 'addr=10.0.0.9', device: ':/v'}"
MYSQL = "/var/lib/mysql"
# The code, the files or only the inventory, and the text that the hint replaces, with its replacement.
WARNINGS = [
    ("W021", LOCAL + "pools: {web: {min: 1, max: 2, warm: 1}}", ", warm: 1", ""),
    ("W021", AWS + "pools: {web: {min: 1, max: 2, autoscale: {cpu: 60, idle: 5m}}}", "cpu: 60", "cpu: 60, tasks: true"),
    ("W021", AWS + "pools: {web: {count: 1, open: [{port: 80, from: [0.0.0.0/0]}]}}", "count: 1", "count: 1, public: true"),
    ("W033", SSH, "provider: ssh", "provider: ssh\nsingle_zone: true"),
    ("W033", LOCAL + "local: {zones: [a, b]}", "provider: local", "provider: local\nsingle_zone: true"),
    ("W034", isolated("docker: {}"), "docker: {}", "docker: {proxy: {http: 'http://10.0.0.9:3128', https: 'http://10.0.0.9:3128'}}"),
    ("W035", AWS + "image: debian-13", "debian-13", "ubuntu-24.04"),
    ("W035", AWS + "disk: {type: io2}", "io2", "gp3"),
    ("W035", AWS + "pools: {web: {min: 0, max: 2, autoscale: {cpu: 60}}}", "min: 0", "min: 1"),
    ("W035", aws("prices: {t3.small: 1}") + "pools: {web: {count: 1, machine: x9.large}}", "t3.small: 1", "x9.large: 1"),
    ("W036", GCP + "pools: {web: {count: 2, spot: 50%}}", "50%", "true"),
    ("W188", LOCAL + "swarm: {address_pool: 10.200.0.0/23}\nnetworks: {a: {}, b: {}}", "b: {}", "b: {subnet: 10.77.0.0/24}"),
    ("W044", LOCAL + "docker: {daemon: {insecure-registry: [a.test]}}", "registry", "registries"),
    ("W052", AWS + "docker: {version: '25.0.0'}", "25.0.0", "29.1.3"),
    ("W053", AWS + "docker: {version: '29.1.3'}\nnetworks: {n: {encrypted: true}}\npools: {web: {count: 1, docker: {version: '28.0.0'}}}", "28.0.0", "29.1.3"),
    ("W054", AWS + "docker: {daemon: {log-opts: {splunk-token: '${TOKEN}'}}}", "splunk-token: '${TOKEN}'", ""),
    ("W060", service("hostname: 'a${UNSET}'"), "${UNSET}", "${UNSET:-}"),
    ("W061", service("volumes: ['~/a:/a:ro']"), "~/a", "/srv/a"),
    ("W062", service("profiles: [a]", LOCAL + "stacks: {s: {files: [s.yml], env: {COMPOSE_PROFILES: b}}}"), "PROFILES: b", "PROFILES: a"),
    ("W063", LOCAL + "labels: {a: $TOKEN}", "$TOKEN", "'${NAME}'"),
    ("W063", LOCAL + "labels: {a: $TOKEN}", "$TOKEN", "'$${TOKEN}'"),
    ("W065", service("container_name: a"), "container_name: a", ""),
    ("W067", service("", rest="networks: {n: {external: {name: m}}}"), "{name: m}", "true, name: m"),
    ("W068", service("environment: {URL: 'db://app:hunter2@db'}"), "hunter2", "${TOKEN}"),
    ("W069", with_volume("", AWS + "pools: {web: {count: 1}}\n" + STACK), "count: 1", "count: 1, data: 20GiB"),
    ("W070", {"c.yml": LOCAL + "hooks: {pre_join: [h.sh]}", "h.sh": "true\n"}, "true", "#!/bin/sh\ntrue"),
    ("W080", AWS + "pools: {web: {min: 1, max: 2, spot: true, warm: 1}}", ", warm: 1", ""),
    ("W080", AWS + "pools: {web: {min: 1, max: 2, spot: true, warm: 1}}", "spot: true, ", ""),
    ("W081", SSH + "single_zone: true\nbackup: {keep: 3}", "keep: 3", "keep: 3, every: off"),
    ("W091", service("ports: [{target: 80, published: 80, mode: host}], deploy: {}", LOCAL + WEB + STACK + REDIRECT), "deploy: {}", "deploy: {placement: {constraints: [node.role == manager]}}"),
    ("W092", AWS.replace("3}", "3, public: true}") + WEB + REDIRECT.replace("web", "managers"), "count: 3", "count: 3, availability: active"),
    ("W093", service("init: true", LOCAL + WEB + STACK + SITE), "init: true", "healthcheck: {interval: 5s}"),
    ("W095", AWS + REDIRECT + "pools: {web: {count: 1, public: true, open: [{port: 443, from: [10.0.0.0/8]}]}}", ", open: [{port: 443, from: [10.0.0.0/8]}]", ""),
    ("W096", AWS + REDIRECT + "pools: {web: {min: 1, max: 2, public: true, autoscale: {cpu: 60}}}", "pool: web", "pool: web, load_balancer: true"),
    ("W097", LOCAL + "logs: {to: 'syslog+tls://logs.example.com:6514', keep: 7d}", ", keep: 7d", ""),
    ("W099", {"c.yml": LOCAL + WEB + REDIRECT.replace("pool: web", "pool: web, config: Caddyfile"), "Caddyfile": "(a.exmaple.com) {\n  respond 403\n}\n"}, "exmaple", "example"),
    ("W160", service(AUTOSCALED % (2, "{reservations: {cpus: '0.2'}, limits: {cpus: '0.1'}}")), "'0.1'", "'0.5'"),
    ("W160", service(AUTOSCALED % (50, "{reservations: {cpus: '0.1', memory: 500M}}")), "'50'", "'2'"),
    ("W171", with_volume(f"ports: [{{target: 80, published: 80, mode: host}}], {START_FIRST}"), "start-first", "stop-first"),
    ("W174", {**service("hostname: '${HOST:-a}'"), ".env": "HOST=b\n"}, STACK, PROJECT),
    ("W174", {**service("hostname: '${HOST:-a}'"), ".env": "HOST=b\n"}, STACK, "stacks: {s: {files: [s.yml], env: {HOST: a}}}"),
    ("W176", {**service("env_file: .env", LOCAL + "stacks: {s: {files: [s.yml], compose: true, env_file: p.env}}"), ".env": "A=1\n", "p.env": "ENV_FILE=p.env\n"}, "env_file: .env", "env_file: '${ENV_FILE:-.env}'"),
    ("W180", with_volume("", LOCAL + STACK + BACKUP % "data: {s_db: {}}"), "data: {s_db", f"{KEYS}, data: {{s_db"),
    ("W184", {**service("ports: ['127.0.0.1:80:80']", LOCAL + PROJECT), "compose.override.yml": "services: {web: {ports: ['127.0.0.1:80:80']}}"}, "'app:1', ports: ['127.0.0.1:80:80']", "'app:1'"),
    ("W185", with_volume("", isolated() + "pools: {web: {count: 1, data: 20GiB}}\n" + STACK + BACKUP % f"{KEYS}, data: {{s_db: {{}}}}"), "password:", "image: 'registry.example.com/restic:1', password:"),
    ("W186", service("deploy: {replicas: 300}"), "replicas: 300}}}\n", "replicas: 300}, networks: [n]}}\nnetworks: {n: {ipam: {config: [{subnet: 10.99.0.0/23}]}}}"),
    ("W186", LOCAL + "swarm: {address_pool: 10.200.0.0/22}\npools: {web: {min: 1, max: 900}}", "/22", "/16"),
]  # fmt: skip
# The same for the error E062, without its code.
WRONG_RESULTS = [
    ({"c.yml": LOCAL + STACK, "s.yml": "networks: {}\n"}, "networks", "services"),
    (service("restart: 'no'"), "restart: 'no'", "restart: 'no', deploy: {restart_policy: {condition: none}}"),
    (service("privileged: true"), "privileged: true", ""),
    (service("volumes: ['./a:/a:ro']"), "./a", "/srv/a"),
    (service("volumes: [{type: volume, target: /tmp/a, volume: {nocopy: true}}]"), ", volume: {nocopy: true}", ""),
    (with_volume(START_FIRST, target=MYSQL, options=NFS), "start-first", "stop-first"),
    (service("deploy: {labels: {bootstrap.spread: maybe}}"), "maybe", "'false'"),
    ({**service("env_file: a.env"), "a.env": 'A="b"\n'}, '"b"', "b"),
    ({**service("env_file: a.env"), "a.env": 'A="b"\n'}, STACK, PROJECT),
    ({**service("env_file: .env", LOCAL + "stacks: {s: {files: [s.yml], compose: true, env_file: p.env}}"), ".env": "A=1\n", "p.env": "A=2\nENV_FILE=p.env\n"}, "env_file: .env", "env_file: '${ENV_FILE:-.env}'"),
]  # fmt: skip
MANY_SITES = ", ".join(f"s{number}.example.com: {{redirect: 'https://example.org'}}" for number in range(51))
SHARED = "services: {web: {image: 'app:1', networks: [n]}}\nnetworks: {n: {external: true}}\n"
MIGRATED = """\
services:
  web: {image: 'app:1', depends_on: {job: {condition: service_completed_successfully}, cache: {condition: service_started}}}
  job: {image: 'app:1'}
  cache: {image: 'cache:1'}
"""
REMARKS = [
    ("W031", LOCAL.replace("3", "1")),
    ("W032", LOCAL.replace("3", "9")),
    ("W094", LOCAL + WEB + f"https: {{pool: web, tls: acme, sites: {{{MANY_SITES}}}}}"),
    ("W098", AWS + "swarm: {autolock: true}\nlogs: {to: 'syslog+tls://logs.example.com:6514', ca: swarm}"),
    ("W170", with_volume(START_FIRST)),
    ("W172", {"c.yml": LOCAL + "networks: {n: {}}\nstacks: {s: s.yml, t: s.yml}", "s.yml": SHARED}),
    ("W175", {**service("env_file: a.env"), "a.env": "HASH=$2b$12$abc\n"}),
    ("W176", service("environment: {DEBUG: 'true'}", LOCAL + PROJECT)),
    ("W176", service("command: app --reload", LOCAL + PROJECT)),
    ("W177", {"c.yml": LOCAL + PROJECT, "s.yml": MIGRATED}),
    ("W185", isolated() + "alerts: {to: {env: URL}}"),
    ("W186", AWS + "pools: {web: {min: 1, max: 300}}"),
    ("W187", AWS + "swarm: {subnet_size: 20}\npools: {web: {min: 1, max: 1001}}"),
]


def validate(folder, files, old="", new=""):
    """(code, severity) with `--strict`, after `old` is replaced with `new` in the files."""
    if isinstance(files, str):
        files = {"c.yml": files}
    for name, text in files.items():
        head = "version: 2\ncluster: c\n" if name == "c.yml" else ""
        (folder / name).write_text(head + text.replace(old, new), encoding="utf-8")
    found = check(folder / "c.yml", strict=True, environ={"TOKEN": "hunter2", "NAME": "shop"})
    return {(diagnostic.code, diagnostic.severity) for diagnostic in found}


@pytest.mark.parametrize(("code", "files", "old", "new"), WARNINGS, ids=[case[0] for case in WARNINGS])
def test_a_warning_fails_until_its_hint_is_followed(code, files, old, new, tmp_path):
    assert validate(tmp_path, files) == {(code, "error")}
    assert validate(tmp_path, files, old, new) <= {("W186", "remark")}  # an existing cluster keeps its `ingress`


@pytest.mark.parametrize(("code", "files", "old", "new"), WARNINGS, ids=[case[0] for case in WARNINGS])
def test_only_a_warning_about_a_wrong_cluster_stops_the_commands_that_apply_it(code, files, old, new, tmp_path):
    validate(tmp_path, files)

    reading = inventory.read(tmp_path / "c.yml", environ={"TOKEN": "hunter2"})

    assert reading.cluster, "all that deploys nothing still works"
    assert bool(reading.for_deployment().errors) == (
        code in {"W036", "W044", "W054", "W063", "W081", "W092", "W095", "W099", "W188"}
    )


@pytest.mark.parametrize(("files", "old", "new"), WRONG_RESULTS)
def test_a_wrong_result_blocks_only_the_deployment_of_its_stack_until_its_hint_is_followed(files, old, new, tmp_path):
    assert validate(tmp_path, files) == {("E062", "error")}
    reading = inventory.read(tmp_path / "c.yml", environ={})
    (error,) = reading.errors
    (refusal,) = find_refusals(reading.cluster, None, Silence(), [])

    assert not reading.for_deployment().errors
    assert (refusal.code, refusal.fix) == ("E062", error.hint)
    assert refusal.what.startswith(f"{error.file}:{error.line}:{error.col}: ")
    assert validate(tmp_path, files, old, new) == set()


@pytest.mark.parametrize(("code", "files"), REMARKS, ids=[case[0] for case in REMARKS])
def test_a_remark_does_not_fail(code, files, tmp_path):
    assert validate(tmp_path, files) == {(code, "remark")}


def test_each_code_is_tried():
    """The others need a file's mode or an expired certificate: see test_source.py and test_https_checks.py."""
    codes = {word for word in constants() if re.fullmatch(r"W\d{3}", word)}

    assert codes - {case[0] for case in (*WARNINGS, *REMARKS)} == {"W002", "W090"}


def test_the_manual_lists_the_remarks():
    page = (ROOT / "docs/reference/validate.md").read_text(encoding="utf-8")
    section = page.split("\n## Warnings and remarks\n")[1].split("\n## ")[0]

    assert set(re.findall(r"W\d{3}", section)) == {code for code, _ in REMARKS}


def test_many_remarks_do_not_hide_a_warning():
    def create(code, line, **kind):
        return diagnostic_at("c.yml", (line, 1), code, "key", what="what", hint="hint", **kind)

    remarks = [create("W172", line, is_remark=True) for line in range(MAX_SHOWN)]

    shown = shown_diagnostics([*remarks, create("W065", 99), create("W065", 100)])

    assert (len(shown), [diagnostic.code for diagnostic in shown[-2:]]) == (MAX_SHOWN, ["W065", "W065"])


@pytest.mark.parametrize("code", ["E066", "W099"])
def test_many_wrong_results_do_not_hide_what_stops_each_deployment(code):
    codes = [*["E062"] * MAX_SHOWN, code]
    found = [diagnostic_at("c.yml", (line, 1), one, "key", what="what", hint="hint") for line, one in enumerate(codes)]

    assert shown_diagnostics(found)[-1].code == code


def test_remarks_do_not_use_up_the_room_for_the_diagnostics_of_a_stack(tmp_path):
    hashes = "".join(f"HASH{number}=$2b$12\n" for number in range(MAX_DIAGNOSTICS))
    files = {**service("env_file: a.env"), "a.env": f'{hashes}A="b"\n'}

    assert validate(tmp_path, files) == {("W175", "remark"), ("E062", "error")}
