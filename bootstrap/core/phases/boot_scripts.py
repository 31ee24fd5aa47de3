"""The phase of `up` that gives new machines this version's boot script. Like a new agent, it is no change in a plan."""

from __future__ import annotations

from bootstrap.core.phases.console import Console
from bootstrap.core.reads import one_pass, read_swarm
from bootstrap.core.session import Session
from bootstrap.core.trail import begin
from bootstrap.errors import BootstrapError, LockedError
from bootstrap.model.resource import Plan
from bootstrap.providers.base import SavesScripts
from bootstrap.swarm.agents import is_superseded
from bootstrap.swarm.view import View
from bootstrap.userdata.script import is_same_script


def update_scripts(session: Session, console: Console, plan: Plan) -> None:
    """Update the templates that have another script, unless the plan does so or a newer version manages the cluster.

    It runs before the plan is applied, which can create machines. A failure does not end the run.
    """
    provider = session.provider
    if not isinstance(provider, SavesScripts):
        return
    planned = {change.resource.key for change in plan.changes}
    with one_pass(provider):
        templates = provider.saved_scripts() if provider.control() else {}
    saved = [template for key, template in templates.items() if key not in planned]
    wanted = provider.scripts()
    pools = {pool for pool, script in saved if pool in wanted and not is_same_script(script, wanted[pool])}
    if not pools or (isinstance(view := read_swarm(provider), View) and is_superseded(view)):
        return
    begin()
    for pool in sorted(pools):
        try:
            provider.update_template(pool)
        except LockedError:
            raise
        except BootstrapError as error:
            console.say(f"cannot update the boot script for new machines of '{pool}': {error}", level="warning")
        else:
            console.say(f"updated the boot script for new machines of '{pool}'")
