"""Move the files of an anonymous volume into a named one, while its container runs.

The folder is renamed, not copied. The container's mount follows it, so no write is lost.
"""

from __future__ import annotations

import os
from typing import Any

from bootstrap.agent.base.errors import AgentError
from bootstrap.agent.base.files import replace_file
from bootstrap.agent.context import Context
from bootstrap.agent.reports.copies import ANONYMOUS, MOVED, has_own_files, note_copy, read_birth, read_moved
from bootstrap.shared.protocol.answers import Done
from bootstrap.shared.protocol.names import SERVICE_LABEL
from bootstrap.shared.protocol.requests import VolumeName

_MAX_ENTRIES = 100_000  # a volume with more files and folders counts as written


def name_volume(context: Context, request: VolumeName) -> Done:
    """Raises AgentError, and moves nothing, if the service has no such volume here or both volumes have files."""
    container, old = _find_anonymous(context, request)
    name = request["volume"]
    if read_moved(old) == name:
        return {"named": False}
    labels = {"com.docker.stack.namespace": request["stack"]}
    created = context.engine.request("POST", "/volumes/create", {"Name": name, "Labels": labels})
    new = context.paths.at(created["Mountpoint"])
    try:
        os.rename(old, new)  # replaces only an empty folder
    except OSError as error:
        if not has_own_files(old, read_birth(container), _MAX_ENTRIES):  # as after an interrupted deployment
            return {"named": False}
        what = f"cannot move the files in {request['path']} to volume {name}: {error.strerror}"
        fix = (
            f"save them if you need them, and add --give-up {request['service']}:anonymous to use that volume as it is"
        )
        raise AgentError(what, where=f"service {request['service']}", fix=fix, code="data_guard") from error
    replace_file(os.path.join(old, MOVED), name)  # so it counts as data until its task has ended
    birth = read_birth(container)
    # `read_creation` then returns this time, so that the files still count as written.
    os.utime(os.path.dirname(new), (birth.created, birth.created))
    note_copy(new, birth)
    return {"named": True}


def _find_anonymous(context: Context, request: VolumeName) -> tuple[Any, str]:
    """Return the service's running container, and the folder of its anonymous volume."""
    found = []
    for listed in context.engine.labelled("containers/json", f"{SERVICE_LABEL}={request['service']}"):
        container = context.engine.request("GET", f"/containers/{listed['Id']}/json")
        for mount in container["Mounts"]:
            if mount["Destination"] == request["path"] and ANONYMOUS.fullmatch(mount.get("Name") or ""):
                found.append((container, context.paths.at(mount["Source"])))
    if len(found) != 1:
        where = f"service {request['service']}"
        raise AgentError(
            "its tasks have changed", where=where, fix="run the same command again", code="change_in_flight"
        )
    return found[0]
