"""Restore a volume or a dump."""

from __future__ import annotations

from functools import partial

from bootstrap.agent.engine.api import EngineError
from bootstrap.agent.errors import AgentError, Unavailable
from bootstrap.agent.health import repository
from bootstrap.agent.protocol.backups import SAVED, VOLUME, Restoration, Result, Snapshot

from . import jobs, places, scripts
from .places import Spec
from .steps import DUMP_PATIENCE, LOAD_PATIENCE, Steps, Superseded
from .stored import CONFIGS, Ledger, list_missing

_TIMEOUT = 48 * 3600  # seconds; a person watches it, and can abort it
_TARGET = "/restore"


def restore(steps: Steps) -> Snapshot | None:
    """Returns the saved state."""
    if steps.run["epoch"] != steps.context.store.read()[0]["epoch"]:  # the ledger may be from a backup of the swarm
        raise AgentError("the swarm was recovered meanwhile", code="recovered")
    specs = places.read_specs(steps.engine)
    if steps.run.get("into"):
        _prepare_copy(steps, specs)
    elif steps.item["kind"] == VOLUME:
        _stop_users(steps, specs)
    else:
        _stop_clients(steps, specs)
    saved = _save_present_state(steps)
    is_loaded = steps.item["kind"] != VOLUME and not steps.run.get("into")
    steps.jobs.run("load", partial(_describe_load if is_loaded else _describe_files, steps), _TIMEOUT)
    return saved


def _is_new(steps: Steps) -> bool:
    """Whether this is a step of `up --restore`."""
    return steps.name in list_missing(steps.stored) and not steps.run.get("into")


def _read(steps: Steps) -> Restoration:
    if (restoration := CONFIGS.read_existing(steps.engine).ledger["restoration"]) is None:
        raise Superseded
    return restoration


def _stop_users(steps: Steps, specs: list[Spec]) -> None:
    users = places.find_users(specs, steps.name)
    prepared = steps.stored.ledger["places"].get(steps.name) if _is_new(steps) else None
    steps.fix_place(lambda: prepared or places.find_pinned(steps.engine, users, steps.name))
    steps.stop(users)


def _stop_clients(steps: Steps, specs: list[Spec]) -> None:
    """In a new cluster, only databases run, and they may still be initialising their data."""
    if not _read(steps)["touched"]:
        steps.await_database(LOAD_PATIENCE if _is_new(steps) else DUMP_PATIENCE)
    steps.stop([] if _is_new(steps) else places.find_clients(specs, steps.name, steps.item["clients"]))


def _prepare_copy(steps: Steps, specs: list[Spec]) -> None:
    volume, fix = steps.run["into"], "choose a new name for --into"
    if users := places.find_users(specs, volume):
        raise AgentError(f"service {users[0]['Name']} uses the volume {volume}", fix=fix, code="in_use")
    mount = {"Type": "volume", "Source": volume, "VolumeOptions": {"NoCopy": True}}
    place = steps.fix_place(lambda: {"node": _find_node(steps, specs), "mount": mount})
    if not _read(steps)["touched"]:
        steps.jobs.require_empty("empty", place, fix)


def _find_node(steps: Steps, specs: list[Spec]) -> str:
    """That of the present data."""
    if steps.item["kind"] == VOLUME:
        users = places.find_users(specs, steps.name)
        return places.find_in_use(steps.engine, users, steps.name, steps.record["node"])["node"]
    task = places.find_database(steps.engine, steps.name)
    return str(task["NodeID"]) if task else steps.choose_node() or ""


def _save_present_state(steps: Steps) -> Snapshot | None:
    """Then record that the restore begins to write. From then on, nothing is left to save."""
    restoration = _read(steps)
    saved = restoration["saved"]
    if steps.run.get("save") and not restoration["touched"]:
        try:
            saved = steps.save(SAVED)[0]
        except (EngineError, Unavailable):
            raise
        except AgentError as error:
            fix = "nothing was overwritten; add --no-save to restore without it"
            raise AgentError(f"cannot save the present state: {error.what}", fix=fix, code=error.code) from None
    steps.change(lambda ledger: {**ledger, "restoration": {**restoration, "saved": saved, "touched": True}})
    return saved


def _describe_files(steps: Steps) -> tuple[str, list[Spec]]:
    """The volume is mounted where restic restores its folder, so that this gets its owner and mode too."""
    place, inside = steps.run["place"], f"{repository.VOLUMES}/{steps.name}" if steps.item["kind"] == VOLUME else ""
    arguments, mount = [steps.run["snapshot"], _TARGET], {**place["mount"], "Target": _TARGET + inside}
    return place["node"], [jobs.describe_restic(steps.settings, scripts.RESTORE_FILES, arguments, {}, [mount])]


def _describe_load(steps: Steps) -> tuple[str, list[Spec]]:
    return steps.describe_pair(scripts.RESTORE_DUMP, [steps.run["snapshot"], f"{steps.name}.dump"], {}, loads=True)


def with_end(steps: Steps, result: Result, code: str, ledger: Ledger) -> Ledger:
    restoration = ledger["restoration"]
    is_refused = code == "load_refused" and not steps.run.get("continues") and steps.item["database"]
    if restoration is None or is_refused or (result["error"] and (restoration["into"] or not restoration["touched"])):
        return {**ledger, "restoration": None}
    if result["error"]:
        return {**ledger, "restoration": {**restoration, "error": result["error"]}}
    if _is_new(steps):
        return {**ledger, "restoration": None, "restored": [*ledger["restored"], steps.name]}
    return {**ledger, "restoration": None, "unreported": (steps.run["id"], steps.context.clock.wall(), restoration)}
