"""Change the whole swarm: whether its managers are locked, the lifetime of node certificates, and its root CA."""

from __future__ import annotations

from typing import Any

from bootstrap.agent.base.checkpoint import reach
from bootstrap.agent.base.errors import RETRYABLE, AgentError, Refused, explain, log
from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.member import enter
from bootstrap.agent.providers.metadata import list_machines
from bootstrap.agent.swarm import nodes
from bootstrap.agent.swarm.identity import named_instances
from bootstrap.agent.swarm.options import SPEC_FIELDS, read_options
from bootstrap.agent.this_node import observe
from bootstrap.shared.protocol.answers import CaRotation
from bootstrap.shared.protocol.names import DEFAULT_DATA_PATH_PORT
from bootstrap.shared.protocol.report import FixedSettings, SwarmOptions

from .publishing import publish
from .rotation import ROLES

_MAX_TRIES = 5


def options(swarm: dict[str, Any]) -> SwarmOptions:
    """Return the settings that can be changed, from the answer of GET /swarm."""
    return read_options(swarm.get("Spec") or {})


def fixed(swarm: dict[str, Any]) -> FixedSettings:
    """Return the settings that a swarm has for life, from the answer of GET /swarm.

    Empty values mean Docker's defaults.
    """
    return {
        "address_pool": ", ".join(swarm.get("DefaultAddrPool") or ["10.0.0.0/8"]),
        "subnet_size": swarm.get("SubnetSize") or 24,
        "data_path_port": swarm.get("DataPathPort") or DEFAULT_DATA_PATH_PORT,
    }


def configure(context: Context, document: Any) -> SwarmOptions:
    """Apply the options in `document`, publish the unlock key, and return the swarm's resulting options.

    If the key cannot be stored, an autolock that this call has turned on is turned off again.
    """
    if not isinstance(document, dict) or document.keys() != SPEC_FIELDS.keys():
        raise AgentError('stdin is not {"autolock": …, "cert_expiry": …}', code="usage")
    own_id = _find_own_id(context)
    turned_on = document["autolock"] and not options(context.engine.swarm())["autolock"]
    reach("swarm.configure")
    enter.apply_spec(context, document)
    reach("swarm.configured")
    try:
        _publish(context, own_id)
    except RETRYABLE as error:
        if not turned_on:
            raise
        enter.apply_spec(context, {**document, "autolock": False})
        what = f"autolock stays off, because the unlock key cannot be stored: {explain(error)}"
        raise AgentError(
            what,
            where=getattr(error, "where", ""),
            code="key_not_stored",
            fix="correct this, then run the same command again",
        ) from None
    return options(context.engine.swarm())


def rotate_ca(context: Context, *, begin: bool) -> CaRotation:
    """Return the state of the rotation of the root CA. `begin` starts one, unless one is in progress.

    A rotation ends only when all nodes use the new CA; `late` lists those that do not yet. The swarm then also has new
    join tokens, which this call publishes. `published_version` is the version of the tokens in the store.
    """
    own_id = _find_own_id(context)
    nodes.barrier(context.engine, own_id)  # an empty write, which raises without a quorum
    swarm = context.engine.swarm()
    if begin and not swarm.get("RootRotationInProgress"):
        swarm = _begin_rotation(context, swarm)
    all_nodes = context.engine.nodes()
    late = [node for node in all_nodes if not _is_renewed(node, swarm)]
    rotating = bool(swarm.get("RootRotationInProgress"))
    if not rotating:
        _publish(context, own_id)
    secrets = context.store.read()[0]["secrets"]
    version = max(int(secrets[role]["version"]) for role in ROLES)
    states = [{"id": node["ID"], "state": node["Status"]["State"]} for node in late]
    return {"rotating": rotating, "nodes": len(all_nodes), "late": states, "published_version": version}


def _begin_rotation(context: Context, swarm: dict[str, Any]) -> dict[str, Any]:
    """Start a rotation, and return the new answer of GET /swarm.

    A request can take effect although its answer is lost, so success is judged by the swarm's counter of rotations.
    """
    before = _count_rotations(swarm)
    last: AgentError = AgentError("the swarm does not rotate its root CA")
    for _ in range(_MAX_TRIES):
        ca = {**(swarm["Spec"].get("CAConfig") or {}), "ForceRotate": before + 1}
        reach("ca.begin")
        try:
            context.engine.request(
                "POST", "/swarm/update", {**swarm["Spec"], "CAConfig": ca}, version=swarm["Version"]["Index"]
            )
        except EngineError as error:
            last = error
        swarm = context.engine.swarm()
        if _count_rotations(swarm) != before:
            log("the swarm rotates its root CA")
            context.record("rotate", detail="root CA")
            reach("ca.begun")
            return swarm
    raise last


def _count_rotations(swarm: dict[str, Any]) -> int:
    """Return the swarm's counter `ForceRotate`. Each change of it starts a rotation."""
    return int((swarm["Spec"].get("CAConfig") or {}).get("ForceRotate") or 0)


def _is_renewed(node: dict[str, Any], swarm: dict[str, Any]) -> bool:
    """Return whether a node has a certificate of the newest CA and, after the rotation, trusts only this CA."""
    theirs = node["Description"].get("TLSInfo") or {}
    wanted = swarm["TLSInfo"]
    return all(theirs.get(key) == wanted.get(key) for key in ("CertIssuerPublicKey", "TrustRoot"))


def _find_own_id(context: Context) -> str:
    """Return this manager's node ID. Raises Refused if it is not a manager of the cluster's swarm."""
    local = observe(context)
    control, _ = context.store.read()
    if not local.control_available or control["swarm_id"] != local.swarm_id:
        what = "this node is not a manager of the published swarm"
        raise Refused(what, fix="run it on a manager", code="not_manager")
    return local.node_id


def _publish(context: Context, own_id: str) -> None:
    """Write the swarm's present tokens and unlock key to the store."""
    control = context.store.read()[0]
    publish(context, own_id, list_machines(context.metadata, named_instances(control)))
