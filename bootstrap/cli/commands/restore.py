"""`bootstrap restore`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import click

from bootstrap.agent.protocol import verbs
from bootstrap.agent.protocol.backups import (
    KEEP_ANONYMOUS,
    RESTORE,
    TEST,
    VOLUME,
    BackupsReport,
    Request,
    Restoration,
    Result,
    Snapshot,
    Users,
)
from bootstrap.cli.options import Moment, file_and, file_and_optional, option, verb, words_argument
from bootstrap.cli.run import Run
from bootstrap.cli.show.backups import describe_snapshot, format_accounts, format_skipped
from bootstrap.cli.show.progress import Progress
from bootstrap.core.operations import data, download
from bootstrap.core.operations.tasks import wait_for_tasks
from bootstrap.core.session import Session
from bootstrap.errors import EXIT_FAILED, BootstrapError, UsageError
from bootstrap.swarm.view import View

_VOLUME_NAME = re.compile("[a-zA-Z0-9][a-zA-Z0-9_.-]{1,199}")
# The options that choose what the command does, each with the others that it accepts.
_MODES = {"abort": (), "download": ("at", "only"), "only_test": ("at",), "into": ("at", "no_save", "skip_test")}
EXAMPLES = [
    "bootstrap restore prod.yml shop_db",
    "bootstrap restore prod.yml shop_db --at 2026-12-24T03:00 --confirm prod",
    "bootstrap restore prod.yml shop_db --only-test",
    "bootstrap restore prod.yml shop_uploads --download logo.png --only images/logo.png",
    "bootstrap restore prod.yml shop_uploads --into old_uploads",
]


@verb(examples=EXAMPLES)
@words_argument("NAME")
@option("--at", type=Moment(), help="Use the last backup up to this time in UTC, or the one with this ID.")
@option("--only-test", is_flag=True, help="Only load the dump into a throwaway server, to see that it loads.")
@option("--download", metavar="PATH", type=click.Path(readable=False),
        help="Only save the dump or the files at this new path, or in this folder. It needs restic.")  # fmt: skip
@option("--only", metavar="PATH", help="With --download: save only this file or folder of the volume.")
@option("--into", metavar="VOLUME", help="Restore into a new volume, and leave the present data alone.")
@option("--no-save", is_flag=True, help="Do not back up the present state first, as for a broken database.")
@option("--skip-test", is_flag=True, help="Overwrite a database without loading the dump in a trial first.")
@option("--keep-going", is_flag=True, help="Make no trial, load the rest of a dump after an error, and return 1.")
@option("--delete-anonymous", is_flag=True, help="Stop services even if that deletes files in anonymous volumes.")
@option("--abort", is_flag=True, help="Give up an unfinished restore, and start its services on the data as it is.")
@option("--confirm", metavar="NAME", help="The cluster's name, to confirm in advance. --yes is not enough.")
@click.pass_obj
def command(run: Run, /, words: tuple[str, ...], confirm: str | None, **given: Any) -> int:
    """Restore a volume or a database from a backup.

    A database's dump is first loaded into a throwaway server. If that succeeds, the leader stops the services that use the
    data, saves the present state, restores, and starts them again. It continues if the command is interrupted. After a failure
    while writing, the services stay stopped until the same command has succeeded. A restore cancels running backups, and
    the schedule makes up for them.
    """
    mode = _choose_mode(given)
    file, name = file_and_optional(words, "NAME") if mode == "abort" else file_and(words, "NAME")
    session = run.open(file)
    if mode != "abort" and name is not None:
        _require_suited(session, name, given)
    run.check_name(session.cluster.name, confirm)
    if confirm is None and mode in {"", "abort"}:
        run.need_name(session.cluster.name, "services may start on incomplete data" if mode else "this overwrites data")
    if mode == "abort" or name is None:
        run.resume_with("restore", file, *filter(None, [name]))
        _abort(run, session, name, is_confirmed=confirm is not None)
    elif mode in {"download", "only_test"}:
        (_download if mode == "download" else _test)(run, session, name, given)
    else:
        run.resume_with("restore", file, name)
        return _restore(run, session, _build_request(session, name, given), is_confirmed=confirm is not None)
    return 0


def _choose_mode(given: Mapping[str, Any]) -> str:
    """A key of _MODES, or "" for a restore. Raises click.UsageError."""
    used = [key for key, value in given.items() if value not in {None, False}]
    mode = next((key for key in _MODES if key in used), "")
    if mode and (others := [key for key in used if key not in {mode, *_MODES[mode]}]):
        first, *rest = (f"--{key.replace('_', '-')}" for key in (mode, *others))
        raise click.UsageError(f"{first} cannot be combined with {' or '.join(rest)}")
    if "only" in used and mode != "download":
        raise click.UsageError("--only needs --download")
    if mode == "download" and given["download"] in {"", "-"}:
        raise click.UsageError("--download needs the path of a file or folder")
    if mode == "into" and not _VOLUME_NAME.fullmatch(given["into"]):
        raise click.UsageError("--into needs the name of a volume: use letters, digits and . _ -")
    return mode


def _require_suited(session: Session, name: str, given: Mapping[str, Any]) -> None:
    item = data.select_items(session.cluster, name)[name]
    if not item["database"] and (given["only_test"] or given["keep_going"]):
        flag = "--only-test" if given["only_test"] else "--keep-going"
        cause = "this is a volume" if item["kind"] == VOLUME else "this entry's own `load` names the real server"
        fix = "to look at its backup, use --download or --into"
        raise UsageError(f"{flag} needs an entry with `database`, but {cause}", where=name, fix=fix)


def _build_request(session: Session, name: str, given: Mapping[str, Any]) -> Request:
    has_trial = bool(data.select_items(session.cluster, name)[name]["database"])
    return {
        "kind": RESTORE, "name": name, "at": given["at"] or "", "into": given["into"] or "",
        "save": not (given["no_save"] or given["into"]), "keep_going": given["keep_going"],
        "test": has_trial and not (given["skip_test"] or given["keep_going"] or given["into"]),
        "delete_anonymous": given["delete_anonymous"],
    }  # fmt: skip


def _test(run: Run, session: Session, name: str, given: Mapping[str, Any]) -> None:
    agent, _, _ = asked = data.ask_manager(session, [name])
    data.require_new_agents(session.cluster, asked, name, "test a backup")
    listing = data.list_in_cluster(agent)
    snapshot = data.choose(listing, name, data.select_items(session.cluster, name)[name], given["at"])
    run.say(f"testing backup {snapshot['id']} ({data.describe(snapshot, listing)}); the database is not changed")
    with Progress(run) as progress:
        progress.follow(data.load(session, agent, {**data.request_load(TEST, snapshot), "test": True}, lambda _: None))
    document = {"cluster": session.cluster.name, "tested": describe_snapshot(snapshot)}
    run.emit(document, f"{name}: backup {snapshot['id']} has loaded without an error")


def _download(run: Run, session: Session, name: str, given: Mapping[str, Any]) -> None:
    item, only = data.select_items(session.cluster, name)[name], given["only"]
    source = download.find_source(name, item["kind"], only)
    target = download.find_target(given["download"], source)
    download.require_restic()
    listing = data.list_anywhere(session)
    snapshot = data.choose(listing, name, item, given["at"])
    run.say(f"downloading from backup {snapshot['id']} ({data.describe(snapshot, listing)})")
    download.download(session.cluster, snapshot, source, target)
    document = {"cluster": session.cluster.name, "downloaded": describe_snapshot(snapshot), "file": str(target)}
    run.emit(document, f"{name}: {only or 'the backup'} is saved as {target}")


def _restore(run: Run, session: Session, request: Request, *, is_confirmed: bool) -> int:
    name, into, results = request["name"], request["into"], list[Result]()
    with session.locked(f"restore {name}", run.lock_timeout):
        agent, report, view = asked = data.ask_manager(session, [name])
        users = Users(services=[], others=[], ports=[]) if into else agent.call(verbs.LIST_USERS, name)
        _require_agents(session, asked, request, users)
        if not data.has_same_entry(session.cluster, report, name):
            run.say(f"the inventory's changes to {name} have no effect until `bootstrap up FILE`", level="warning")
        begun = _find_begun(report, request)
        continues = begun is not None and begun is report["restoration"]
        listing = data.list_in_cluster(agent)
        at = request["at"] or _find_earlier_choice(begun, listing["snapshots"], continues=continues)
        snapshot = data.choose(listing, name, data.select_items(session.cluster, name)[name], at)
        is_done = begun is not None and not continues and begun["snapshot"] == snapshot["id"]
        saves = request["save"] and not (begun and continues and begun["touched"])
        request = {**request, **data.request_load(RESTORE, snapshot), "save": saves}
        if is_done:
            run.say("this restore has succeeded after its command was interrupted; run the command again to repeat it")
        else:
            described, stops = data.describe(snapshot, listing), _describe_users(view, users, request)
            effect = _describe_effect(request, snapshot, described, stops, continues=continues)
            run.say(effect, level="info" if is_confirmed or into else "question")
            if not (is_confirmed or into):
                run.confirm_by_name(session.cluster.name)
        with Progress(run) as progress:
            progress.follow(data.load(session, agent, request, results.append))
        if users["services"]:
            _await_services(run, session)
        _report(run, session, request, snapshot, results[0], is_done=is_done)
        run.resume = ""
        with suppress(BootstrapError):  # then the next command only reports this restore, and says so
            data.ask_manager(session).agent.call(verbs.END_REPORT)  # the first one may have failed meanwhile
    return EXIT_FAILED if results[0].get("skipped") else 0


def _require_agents(session: Session, asked: data.Asked, request: Request, users: Users) -> None:
    require = partial(data.require_new_agents, session.cluster, asked, request["name"])
    if request["test"] or request["keep_going"]:
        require("test a backup", ", or add --skip-test" * request["test"])
    if users["services"] and not request["delete_anonymous"]:
        require("find the anonymous volumes that a stop would delete", ", or add --delete-anonymous")


def _describe_users(view: View, users: Users, request: Request) -> list[str]:
    """Raises BootstrapError if a stop would delete an anonymous volume. The leader checks that again after the trial."""
    services, states = users["services"], view.swarm["machines"].values()
    paths = {service: path for state in states for service, path in (state.get("anonymous") or {}).items()}
    losses = [f"stopping {name} deletes its anonymous volume at {paths[name]}" for name in services if name in paths]
    if losses and not request["delete_anonymous"]:
        what = f"nothing is restored, because {', and '.join(losses)}"
        raise BootstrapError(what, where=request["name"], fix=KEEP_ANONYMOUS, code="anonymous_volume")
    others = [*users["others"], *(f"clients of its published port {port}" for port in users["ports"])]
    return [
        f"these services are stopped meanwhile: {', '.join(services)}" if services else "no service is stopped",
        *losses,
        *[f"these are not stopped, and must not write meanwhile: {', '.join(others)}"] * bool(others),
    ]


def _find_begun(report: BackupsReport, request: Request) -> Restoration | None:
    """The restore of an earlier command with the same target."""
    if report["missing"]:
        what, fix = "the data of this cluster is not restored yet", "run `bootstrap up FILE --restore` again"
        raise BootstrapError(what, where=request["name"], fix=fix, code="restore_unfinished")
    earlier = report["restoration"] or report["unreported"]
    return earlier if earlier and (earlier["name"], earlier["into"]) == (request["name"], request["into"]) else None


def _find_earlier_choice(begun: Restoration | None, listed: Sequence[Snapshot], *, continues: bool) -> str | None:
    """The snapshot of an interrupted command, if this one must use it instead of the newest."""
    if begun is None:
        return None
    is_listed = any(snapshot["id"] == begun["snapshot"] for snapshot in listed)
    return begun["snapshot"] if continues or (is_listed and not begun["at"]) else None


def _await_services(run: Run, session: Session) -> None:
    """The data is restored, so a failure here is only a warning."""
    try:
        with Progress(run) as progress:
            progress.follow(wait_for_tasks(session))
    except BootstrapError as error:
        run.say(f"not all services run again: {error.what}; {error.fix}", level="warning")


def _describe_effect(
    request: Request, snapshot: Snapshot, described: str, stops: Sequence[str], *, continues: bool
) -> str:
    backup = f"backup {snapshot['id']} ({described}, {snapshot['state']})"
    if request["into"]:
        return f"{backup} will be restored into the volume {request['into']}"
    target = "all files of the volume" if snapshot["kind"] == VOLUME else "the databases of the service"
    return "\n".join([
        *["continuing an unfinished restore"] * continues,
        f"{backup} will overwrite {target} {request['name']}",
        *["nothing is changed unless it first loads in a trial"] * request["test"],
        *stops,
        *([] if continues else ["the present state is saved first" if request["save"] else "the present state is not saved"]),
    ])  # fmt: skip


def _report(run: Run, session: Session, request: Request, snapshot: Snapshot, result: Result, *, is_done: bool) -> None:
    name, saved, skipped = request["name"], result["snapshot"], result.get("skipped", [])
    accounts = result.get("accounts", [])
    document = {
        "cluster": session.cluster.name, "restored": describe_snapshot(snapshot), "into": request["into"] or None,
        "saved": saved and describe_snapshot(saved), "node": result["node"] or None, "done_before": is_done,
        "errors": skipped, "locked_accounts": accounts,
    }  # fmt: skip
    if accounts:
        run.say(format_accounts(name, accounts), level="warning")
    text = f"{name} is restored" + (
        f" into the volume {request['into']} on {result['node']}" if request["into"] else ""
    )
    text = format_skipped(name, skipped, session.cluster.file) if skipped else text
    if saved:
        undo = f"bootstrap restore {session.cluster.file} {name} --at {saved['id']}"
        text += ("\n" if skipped else "; ") + f"the replaced data is in a new backup, which `{undo}` restores"
    run.emit(document, text)


def _abort(run: Run, session: Session, name: str | None, *, is_confirmed: bool) -> None:
    with session.locked("restore --abort", run.lock_timeout):
        view = session.ask()
        unfinished = _describe_unfinished(view.swarm["backups"], name)
        if unfinished:
            run.say(unfinished, level="info" if is_confirmed else "question")
            if not is_confirmed:
                run.confirm_by_name(session.cluster.name)
            view.current_agent.call(verbs.ABORT_RESTORE)
    text = "the restore is aborted" if unfinished else "no restore is unfinished"
    run.emit({"cluster": session.cluster.name, "aborted": bool(unfinished)}, text)


def _describe_unfinished(report: BackupsReport | None, name: str | None) -> str:
    """Raises BootstrapError if it is the restore of another name."""
    names = report and (report["missing"] or [one["name"] for one in [report["restoration"]] if one])
    if name and names and name not in names:
        what, fix = f"the unfinished restore is that of {', '.join(names)}", "leave out the name to abort that one"
        raise BootstrapError(what, where=name, fix=fix, code="restore_unfinished")
    if report and report["missing"]:
        return f"`up --inherit-backups` will then deploy the stacks without the data of {', '.join(report['missing'])}"
    if report and (restoration := report["restoration"]):
        is_partial = restoration["touched"] and not restoration["into"]
        return (
            f"the restore of {restoration['name']} will end"
            + ", and its services will start on incomplete data; its next backups count as suspect" * is_partial
        )
    return ""
