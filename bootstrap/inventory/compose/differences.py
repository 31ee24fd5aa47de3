"""Reports what may surprise a user of `docker compose`: env files that swarm reads differently, and settings for a
laptop.
"""

from __future__ import annotations

import re
from contextlib import suppress

from bootstrap.inventory.compose.dotenv import parse_dotenv, parse_raw
from bootstrap.inventory.compose.merged import Merged, Service
from bootstrap.inventory.compose.nodes import File
from bootstrap.inventory.diagnostics import WRONG_RESULT
from bootstrap.inventory.source import Unreadable

KEY_HINT = "add `compose: true` to the stack in the inventory"
_VARIABLE = re.compile(r"\$(?=[\w{$])")
_BRACED = re.compile(r"\$\{[A-Za-z_]\w*(:?[-?+][^}]*)?\}")
_DEVELOPMENT = re.compile(
    r"(\w+_)?DEBUG=(true|1)|(APP|FLASK|NODE|RACK|RAILS)_ENV=(development|dev|local)", re.IGNORECASE
)
_RELOADING = re.compile(r"(?<!\S)(--reload|runserver|nodemon|(npm run|yarn|pnpm) dev)(?!\S)")


def check_env_file(file: File, text: str) -> None:
    """Report each line of an env file that `docker compose` reads differently than `docker stack deploy`."""
    with suppress(Unreadable):
        in_swarm = {entry.place: entry.template for entry in parse_raw(text)}  # by (line, column)
        for entry in parse_dotenv(text):  # as Compose reads it
            template = entry.template or ""
            literal = None if entry.template is None else template.replace("$", "$$")
            has_syntax = in_swarm.get(entry.place) != literal  # quotes, a comment or spaces
            if has_syntax or _BRACED.search(template):
                what = "quotes, comments, spaces and `${}` in this line stay in its value, unlike with `docker compose`"
                hint = f"{KEY_HINT}, or write only the value after the `=`; if they belong to it, set it under `environment`"
                file.report(WRONG_RESULT, entry.place, what, hint)
            elif _VARIABLE.search(template):
                # A `$` can be a part of the value, as in the hash of a password, and the file cannot escape it.
                what = "a `$` in this line stays in its value, unlike with `docker compose`"
                file.report("W175", entry.place, what, f"if it starts a variable, {KEY_HINT}", is_remark=True)


def check_development(stack: Merged) -> None:
    """Add remarks about settings that are meant for a laptop. A cluster for tests may want them too."""
    for service in stack.services:
        _check_service(service)


def _check_service(service: Service) -> None:
    """Add remarks about debug variables, and commands that start a development server."""
    for name, (text, node) in service.labels("environment").items():
        if _DEVELOPMENT.fullmatch(f"{name}={text}"):
            what = f"variable {name} has a development setting"
            node.report("W176", what, "give it another value for production", is_remark=True)
    command = service.get("command")
    if command and _RELOADING.search(command.text or " ".join(item.text for item in command.items)):
        hint = "change it for production, or move it to compose.override.yml, which only `docker compose` reads"
        command.report("W176", "this command starts a development server", hint, is_remark=True)
