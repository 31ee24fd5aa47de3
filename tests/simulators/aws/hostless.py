"""A fake AWS region on loopback without real hosts, for tests that run the command line as a process.

with hostless() as region:
    subprocess.run(["bootstrap", "up", file], env={**os.environ, **region.env})
    region.cloud.faults.add(Fault("throttle", share=0.2))
"""

from __future__ import annotations

import base64
import gzip
import json
import re
import secrets
import shlex
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from cryptography.hazmat.primitives.asymmetric.padding import MGF1, OAEP
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_der_public_key
from moto.autoscaling.models import autoscaling_backends
from moto.core.models import DEFAULT_ACCOUNT_ID as ACCOUNT
from moto.ec2.models import ec2_backends
from moto.moto_api._internal.models import moto_api_backend
from moto.s3.exceptions import MissingBucket
from moto.s3.models import s3_backends

from bootstrap.agent.aws.relay import STARTED, request_key
from bootstrap.agent.protocol.control import EMPTY, FORMED, Control, parse_control, stored_form
from bootstrap.agent.protocol.names import LABEL_POOL
from bootstrap.agent.store import control
from bootstrap.model.cluster import Role
from bootstrap.providers.aws.context import CLUSTER, POOL, ROLE, STORE, UID
from bootstrap.providers.aws.encryption import decrypt, encrypt
from bootstrap.providers.aws.runner import KEEP_PASSWORD
from bootstrap.providers.base import Instance
from bootstrap.userdata.agent_zip import relay_program
from tests.fakes.provider import FakeRunner, World, node
from tests.simulators.aws.cloud import Call, Cloud, Imagined
from tests.simulators.aws.groups import WAITING, finish
from tests.simulators.aws.overlay import ONE_AT_A_TIME, raised
from tests.simulators.aws.reserve import ARRIVING, kept, proceed
from tests.simulators.aws.server import Server
from tests.simulators.aws.sketch import REGION

COMMAND = re.compile(r"^set -- (.+)\nfolder=", re.MULTILINE | re.DOTALL)
ENCRYPTED_COMMAND = re.compile(r"^arguments=\$\(echo (\S+) .* file:(\S+)", re.MULTILINE)
PUBLIC_KEY = re.compile(r"^echo (\S+) \| base64 -d", re.MULTILINE)
# The scripts of the releases up to 140e27e4.
RELEASED_COMMAND = re.compile(r'^timeout -k \S+ \S+ (.+) <"\$folder/in"', re.MULTILINE | re.DOTALL)
RELEASED_INPUT = re.compile(r" handed (\S+) >")
SPEED = 20  # factor by which AWS's delays are shortened
LOOK = 0.2  # seconds between the machines' attempts to join
OWNER = {"AWS_ACCESS_KEY_ID": "testing", "AWS_SECRET_ACCESS_KEY": "testing"}


class Members(Imagined):
    """`worlds` has the swarm of each cluster by UID. A machine joins as soon as it runs."""

    def __init__(self, region: str) -> None:
        super().__init__()
        self.answer = self._answered
        self.worlds: dict[str, World] = {}
        self._members: set[str] = set()  # instances that have joined, since each joins once
        self._passwords: dict[str, str] = {}  # by the path of their file
        self._region = region

    def live(self) -> None:
        """Let new machines join and terminating ones leave. Must be called repeatedly, by one thread."""
        for state in autoscaling_backends[ACCOUNT][self._region].describe_auto_scaling_instances([]):
            if state.lifecycle_state == WAITING:  # the leader has drained it
                finish(state)
            elif state.lifecycle_state in ARRIVING:
                proceed(state)
        for tags, found in self._clusters():
            world = self.worlds.setdefault(tags[UID], World())
            world.machines = {one.id: one for one in found}
            world.nodes = {name: one for name, one in world.nodes.items() if name in world.machines}
            now = self._control(tags, found)
            new = [one for one in found if one.id not in self._members and one.pool in now["pools"]]
            if now["phase"] == FORMED:
                world.nodes |= {one.id: _joined(one, now["pools"]) for one in new}
                self._members |= {one.id for one in new}

    def _clusters(self) -> Iterator[tuple[dict[str, str], list[Instance]]]:
        """The tags and running machines of each cluster."""
        clusters: dict[str, tuple[dict[str, str], list[Instance]]] = {}
        for one in ec2_backends[ACCOUNT][self._region].all_instances():
            tags = {tag["key"]: tag["value"] for tag in one.get_tags()}
            group = getattr(one, "autoscaling_group", None)
            in_reserve = group is not None and any(state.instance is one for state in kept(group))
            if one.state == "running" and UID in tags and not in_reserve:
                clusters.setdefault(tags[UID], (tags, []))[1].append(_instance(one, tags))
        yield from clusters.values()

    def _control(self, tags: dict[str, str], found: list[Instance]) -> Control:
        """The current control object. The first manager creates a swarm if the object allows it."""
        bucket, key = s3_backends[ACCOUNT]["aws"], f"{tags[CLUSTER]}/control/cluster.json"
        try:
            stored = bucket.get_object(tags[STORE], key)
        except MissingBucket:
            stored = None
        now = parse_control(json.loads(stored.value) if stored else None)
        first = next((one for one in found if one.role is Role.MANAGER), None)
        if now["phase"] == EMPTY and first is not None:
            member = {"instance": first.id, "node_id": f"n-{first.id}", "address": first.address}
            swarm = {"swarm_id": f"swarm-{tags[UID]}", "ca_digest": "sha256:0", "secrets": {}}
            claimed = control.claim(now, first.id, "boot")
            now = control.publish(claimed, member, swarm, claimed["epoch"])
            bucket.put_object(tags[STORE], key, json.dumps(stored_form(now)).encode())
        return now

    def _answered(self, instance: str, script: str) -> tuple[int, str, str]:
        """The output of SsmRunner's script: the encrypted reply of that machine's agent."""
        if released := RELEASED_COMMAND.search(script):
            return 0, self._answer_release(instance, shlex.split(released[1]), RELEASED_INPUT.search(script)), ""
        code, stdout, stderr = self._run_any(instance, self._read_arguments(script))
        password, key = (
            secrets.token_hex(32).encode(),
            load_der_public_key(base64.b64decode(PUBLIC_KEY.findall(script)[-1])),
        )
        encrypted = base64.b64encode(key.encrypt(password, OAEP(MGF1(SHA256()), SHA256(), None))).decode()
        reply = encrypt(password, b"%d\n" % len(stdout) + stdout + stderr)
        return 0, f"{code} /run/none {len(reply)} {encrypted}\n{reply}", ""

    def _answer_release(self, instance: str, argv: list[str], handed: re.Match[str] | None) -> str:
        code, *streams = self._run(instance, argv, self._read_handed(instance, handed[1]) if handed else "")
        pages = [base64.b64encode(gzip.compress(stream)).decode() for stream in streams]
        return f"{code} /run/none {len(pages[0])} {len(pages[1])}\n{''.join(pages)}"

    def _read_arguments(self, script: str) -> list[str]:
        if found := ENCRYPTED_COMMAND.search(script):
            return shlex.split(decrypt(self._passwords.pop(found[2]).encode(), found[1]).decode())
        (command,) = COMMAND.findall(script)
        return shlex.split(command)

    def _run_any(self, instance: str, argv: list[str]) -> tuple[int, bytes, bytes]:
        """Also the runner's own commands."""
        if KEEP_PASSWORD in argv:
            file = f"/run/{secrets.token_hex(8)}"
            self._passwords[file] = secrets.token_hex(32)
            return 0, f"{file}\n{self._passwords[file]}\n".encode(), b""
        if relay_program("aws") in argv:
            request = json.loads(self._read_handed(instance, argv[-1]))
            code, stdout, stderr = self._run(instance, request["argv"], request["stdin"])
            return code, STARTED + stdout, stderr
        return self._run(instance, argv, "")

    def _run(self, instance: str, argv: list[str], stdin: str) -> tuple[int, bytes, bytes]:
        uid, world = next((uid, one) for uid, one in self.worlds.items() if instance in one.machines)
        result = FakeRunner(world, instance).run(argv, stdin=stdin)
        return result.code, result.stdout.replace('"id": "s1"', f'"id": "swarm-{uid}"').encode(), result.stderr.encode()

    def _read_handed(self, instance: str, name: str) -> str:
        """What the command line stored in the bucket."""
        tags = next(tags for tags, found in self._clusters() if instance in {one.id for one in found})
        stored = s3_backends[ACCOUNT]["aws"].get_object(tags[STORE], request_key(tags[CLUSTER], name))
        assert stored is not None, name
        return str(stored.value.decode())


def _joined(one: Instance, pools: dict[str, Any]) -> dict[str, Any]:
    """A node that the leader has activated."""
    wish = pools[one.pool]
    return node(one, availability=wish["availability"], labels={LABEL_POOL: one.pool, **wish["labels"]})


def _instance(one: Any, tags: dict[str, str]) -> Instance:
    zone = str(one.placement.zone)[-1]
    return Instance(one.id, one.id, Role(tags[ROLE]), tags[POOL], zone, one.private_ip, "running", 1.0)


class Heard(list[Call]):
    """A list of all calls. `on_call` is called with each one before the caller gets the answer."""

    on_call: Callable[[Call], None] | None = None

    def append(self, call: Call) -> None:
        super().append(call)
        if self.on_call is not None:
            self.on_call(call)


@dataclass(frozen=True)
class Region:
    """`cloud` answers at `url`. Requests from loopback have the permissions of the account's owner."""

    cloud: Cloud
    members: Members
    calls: Heard
    url: str
    name: str = REGION
    _clients: dict[str, Any] = field(default_factory=dict, repr=False)

    @property
    def env(self) -> dict[str, str]:
        """The environment variables for programs that use it."""
        return {**OWNER, "AWS_ENDPOINT_URL": self.url, "AWS_EC2_METADATA_DISABLED": "true"}

    def client(self, service: str) -> Any:
        import boto3

        if service not in self._clients:
            keys = {name.lower(): value for name, value in OWNER.items()}
            self._clients[service] = boto3.client(service, region_name=self.name, endpoint_url=self.url, **keys)
        return self._clients[service]

    def reset(self) -> None:
        """Empty the account and remove all faults."""
        with ONE_AT_A_TIME:
            self.cloud.faults.clear()
            self.members.worlds.clear()
            moto_api_backend.reset()


@contextmanager
def hostless() -> Iterator[Region]:
    """An empty account, which is deleted at the end."""
    members, calls, ended = Members(REGION), Heard(), threading.Event()
    cloud = Cloud(now=lambda: SPEED * time.monotonic(), machines=members, calls=calls)

    def live() -> None:
        while not ended.wait(LOOK):
            with ONE_AT_A_TIME:
                members.live()

    with raised(cloud), Server(("127.0.0.1", 0), control=lambda *_: None) as server:
        region = Region(cloud, members, calls, f"http://127.0.0.1:{server.server_address[1]}")
        region.reset()
        threads = [threading.Thread(target=one, daemon=True) for one in (server.serve_forever, live)]
        for one in threads:
            one.start()
        try:
            yield region
        finally:
            ended.set()
            server.shutdown()
            for one in threads:
                one.join()
            region.reset()
