"""The verb `job`: start, watch and remove the job of a migration or of `bootstrap run`."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from bootstrap.agent.backups.services import await_released
from bootstrap.agent.context import Context, read_document
from bootstrap.agent.jobs.start import start_job
from bootstrap.agent.jobs.watch import watch_job
from bootstrap.agent.stacks import deploy, migrations, runner


def run(context: Context, args: SimpleNamespace) -> Any:
    engine, name = context.engine, args.name
    if args.action in ("wait", "read"):
        return watch_job(context, name, read_document(args.input) if args.action == "read" else None)
    if args.action == "migrations":
        request = read_document(args.input)
        await_released(context, name, restoring=False)
        deploy.claim(engine, name)
        return migrations.advance(context, name, request["release"], request["migrations"])
    if args.action == "start":
        start_job(context, name, read_document(args.input))
    else:
        runner.remove_jobs(context, [job["ID"] for job in filter(None, [migrations.find_job(engine, name)])])
        engine.delete("configs", name)
    return {"done": True}
