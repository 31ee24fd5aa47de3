"""Wait for a few seconds until a job ends or prints something. The command line calls this in a loop."""

from __future__ import annotations

import base64

from bootstrap.agent.context import Context
from bootstrap.agent.engine.api import Engine, EngineError
from bootstrap.agent.logs.containers import Line, read_task_log
from bootstrap.agent.stacks import leases, runner
from bootstrap.agent.stacks.migrations import find_job
from bootstrap.agent.swarm.services import Service
from bootstrap.agent.swarm.tasks import Task
from bootstrap.shared.protocol.jobs import Cursor, JobState
from bootstrap.shared.protocol.polling import polls
from bootstrap.shared.protocol.times import parse_whole_seconds

_WAIT_TIME = 5.0  # seconds, after which the command line asks again
_POLL_INTERVAL = 0.25  # seconds
_MAX_BYTES = 2 << 20  # of each stream in one answer
_Piece = tuple[str, str, bytes]  # time, stream and data


def watch_job(context: Context, name: str, cursor: Cursor | None = None) -> JobState:
    """Return the job's state, and renew the lease without which the leader would remove the job.

    With a `cursor`, the state also has a new `cursor`, and the `output` since the old one as (stream, base64) pairs.
    The job then counts as `ended` only when all its output has been returned, or is `incomplete`.
    """
    clock = context.clock
    end = clock.now() + _WAIT_TIME
    leases.renew_lease(context, name)
    for _ in polls(clock, end - clock.now(), _POLL_INTERVAL):
        job = find_job(context.engine, name)
        if job is None:
            return {"ended": True, "code": None, "error": "its job was removed", "node": ""}
        state = runner.describe_state(context, job)  # first, so that the output of an ended job is complete
        if cursor is not None:
            state = _add_output(context.engine, job, state, dict(cursor))
            state = _mark_damage(job, state)
        if state["ended"] or state.get("output"):
            break
    return state


def _add_output(engine: Engine, job: Service, state: JobState, cursor: Cursor) -> JobState:
    """Return the state with the output after the cursor, and the new cursor. It is `incomplete` if the log cannot be read."""
    task = runner.find_task(engine, job.id)
    if not task.container_id:
        return state
    try:
        logs = {stream: _read_log(engine, task, stream, cursor) for stream in ("stdout", "stderr")}
        if _has_gap(logs, cursor, is_json=_has_json_log(job)):
            return {**state, "incomplete": True}
        stdout, has_more_stdout = _take_new(logs["stdout"], "stdout", cursor)
        stderr, has_more_stderr = _take_new(logs["stderr"], "stderr", cursor)
        ended = state["ended"] and not has_more_stdout and not has_more_stderr
        is_incomplete = ended and not _is_at_end(engine, task, cursor)
    except EngineError:
        return {**state, "incomplete": True}
    pieces = sorted(stdout + stderr, key=lambda piece: piece[0])
    output = [(stream, base64.b64encode(data).decode()) for _, stream, data in pieces]
    return {**state, "ended": ended, "output": output, "cursor": cursor, "incomplete": is_incomplete}


def _is_at_end(engine: Engine, task: Task, cursor: Cursor) -> bool:
    """Return whether the cursor has reached the last line. The answer of a slow or failed node can end early."""
    lines = read_task_log(engine, task.id, stdout=1, stderr=1, tail=1)
    if not lines:
        return not cursor and not runner.is_lost(engine, task.node_id)
    return all(line.stamp <= cursor.get(line.stream, ("", 0))[0] for line in lines if any(line.parts))


def _mark_damage(job: Service, state: JobState) -> JobState:
    """Return the state, marked as `damaged` if the log driver has changed binary output.

    The driver json-file replaces bytes that are not UTF-8 with U+FFFD. Output without a null byte counts as text, which
    stays readable.
    """
    if not _has_json_log(job):
        return state
    stdout = b"".join(base64.b64decode(data) for stream, data in state.get("output", ()) if stream == "stdout")
    return {**state, "damaged": True} if b"\0" in stdout and "\ufffd".encode() in stdout else state


def _has_json_log(job: Service) -> bool:
    return bool(job.template.raw.get("LogDriver", {}).get("Name") == "json-file")


def _read_log(engine: Engine, task: Task, stream: str, cursor: Cursor) -> list[Line]:
    """Return the lines of one stream from the cursor's line on."""
    last, _ = cursor.get(stream, ("", 0))
    since = parse_whole_seconds(last) if last else None
    return [line for line in read_task_log(engine, task.id, since=since, **{stream: 1}) if line.stamp >= last]


def _has_gap(logs: dict[str, list[Line]], cursor: Cursor, *, is_json: bool) -> bool:
    """Return whether output can be missing before these lines, as after the engine has rotated the log.

    The line that was read last must still be there, and so must the first unread one of a full answer. Before anything
    was read, only the log's size shows that it can have been rotated.
    """
    if not cursor:
        parts = (part for lines in logs.values() for line in lines for part in line.parts)
        return sum(_bound_record(part, is_json=is_json) for part in parts) >= runner.KEPT_LOG_BYTES
    newest = max(stamp for stamp, _ in cursor.values())
    needed = {stream: stamp for stream, (stamp, skipped) in cursor.items() if skipped == 0 or stamp == newest}
    return any(stamp not in {line.stamp for line in logs[stream]} for stream, stamp in needed.items())


def _bound_record(data: bytes, *, is_json: bool) -> int:
    """Return the most bytes that a record can take in the log's file, with its time, its stream and its framing."""
    if is_json:
        return 6 * len(data) + 80  # JSON writes `<` as \u003c
    return len(data) + len(data) // 100 + 40  # the parts of a long line also have its ID


def _take_new(lines: list[Line], stream: str, cursor: Cursor) -> tuple[list[_Piece], bool]:
    """Return the output of one stream after the cursor, and whether there is more. Advances `cursor` in place.

    Output is counted in bytes per timestamp, because all parts of a long line have the same timestamp.
    """
    last, skipped = cursor.get(stream, ("", 0))
    by_time: dict[str, bytes] = {}
    for line in lines:
        by_time[line.stamp] = by_time.get(line.stamp, b"") + b"".join(line.parts)
    pieces = list[_Piece]()
    size = 0
    for stamp, data in by_time.items():
        if size >= _MAX_BYTES:
            cursor[stream] = (stamp, 0)
            return pieces, True
        new = data[skipped:] if stamp == last else data
        if new:
            pieces.append((stamp, stream, new))
            cursor[stream] = (stamp, len(data))
            size += len(new)
    return pieces, False
