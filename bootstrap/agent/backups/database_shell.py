"""Build the shell scripts that dump and load a database, from shared code and the fragments of one kind of database."""

from __future__ import annotations

from typing import NamedTuple

from .scripts import EXIT_NOT_LOADED, EXIT_REFUSED

# PostgreSQL prints this line after a message that a user's function has raised. It is not counted as another error.
RAISED = "LOCATION:  exec_stmt_raise"
MAX_ERRORS = 20  # the number of errors that a load prints
ERROR_COUNT = "failed statements: "  # begins the line with the number of errors, if a load has kept going
ACCOUNT = "locked account: "  # begins each line about a locked account after a load of MySQL


# `value A B` prints the first of these variables that is set, or the file that A_FILE names, as the official images do.
# `await COMMAND` repeats the command until it succeeds, at most BOOTSTRAP_PATIENCE times, and never fails itself. It is
# needed because the official images listen on the network only when they have initialised their data.
_HELPERS = """\
set -e
value() {
  for name; do
    eval "text=\\${$name:-} file=\\${${name}_FILE:-}"
    [ -z "$file" ] || { cat "$file"; return; }
    [ -z "$text" ] || { printf %s "$text"; return; }
  done
}
await() { n=0; until "$@" >/dev/null 2>&1 </dev/null || [ $((n += 1)) -ge "$BOOTSTRAP_PATIENCE" ]; do sleep 1; done; }
"""
# Between these two fragments, any failure exits with EXIT_REFUSED, which means that nothing was overwritten.
_REFUSING = f"trap 'exit {EXIT_REFUSED}' EXIT\n"
_ACCEPTED = "trap - EXIT\n"
# `repeat QUERY` prints a query 400 times. The check for other clients repeats its query for two seconds, to find those
# that connect for each request. A restore test has no other clients; it is recognised by BOOTSTRAP_FREE_KB.
# `refuse CLIENTS` fails with a message unless that list is empty.
# `load` pipes the dump through three functions that each kind of database defines: `correct` edits the dump, `client`
# loads it, and `errors` selects the first line of each error, since the other lines quote rows. A final query prints
# `bootstrap-end`; if that line is missing, the load has not reached the end of the dump.
# `correct` must not add or remove a line, so that the line number in an error is that of the stored dump.
_LOAD = f"""\
repeat() {{ n=0; while [ $((n += 1)) -le 400 ]; do echo "$1"; done; }}
refuse() {{ [ -z "$1" ] || {{ echo "these clients could write during the load:" $(echo "$1" | sort -u | head -n 5) >&2; exit 1; }}; }}
load() {{
  {{ correct && printf '\\n%s\\n' "SELECT 'bootstrap-end';" || :; }} | {{ client 2>&1 || :; }} | {{ errors || :; }} | {{
    count=0 code={EXIT_NOT_LOADED}
    while IFS= read -r line; do
      case $line in bootstrap-end) code=0; continue ;; "{RAISED}"*) ;; *) count=$((count + 1)) ;; esac
      [ $count -gt {MAX_ERRORS} ] || printf '%.1000s\\n' "$line" >&2
    done
    [ -z "$BOOTSTRAP_KEEP_GOING" ] || [ $code != 0 ] || echo "{ERROR_COUNT}$count" >&2
    exit $code
  }}
}}
"""


class Scripts(NamedTuple):
    """The complete shell scripts for one kind of database.

    The job that runs a script sets these variables:

        BOOTSTRAP_HOST        the address of the database
        BOOTSTRAP_PATIENCE    how often to try, once a second, while it starts
        BOOTSTRAP_KEEP_GOING  set if a load continues after errors
        BOOTSTRAP_FREE_KB     set only in a restore test

    A load exits with EXIT_REFUSED if it has changed nothing, and with EXIT_NOT_LOADED if it has not reached the end of
    the dump.
    """

    dump: str  # prints a dump of all databases
    probe: str  # changes no data, and fails if `load` could not begin
    load: str  # replaces the databases with the dump on stdin


def assemble(*, login: str, dump: str, probe: str, clients: str, load: str) -> Scripts:
    """Join the fragments of one kind of database. The fragments of a script run in one shell, and share its variables.

    `login` waits for the server, and sets the credentials. `dump` prints the dump. `probe` fails if a load could not
    begin. `clients` fails if other clients are connected. `load` defines `correct`, `client` and `errors`, and then
    calls the function `load` of _LOAD.
    """
    opening = _HELPERS + _REFUSING + login + probe
    return Scripts(
        dump=_HELPERS + login + dump,
        probe=opening + _ACCEPTED,
        load=opening + _LOAD + clients + _ACCEPTED + load,
    )
