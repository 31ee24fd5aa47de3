"""The shell scripts of the jobs. All values reach them as variables or arguments.

A dump needs two jobs on one node: one with the database's image, and one with restic. They share a pipe in a volume in
memory. So a dump needs no disk space, and the database's image never gets the keys of the repository.
"""

from __future__ import annotations

from bootstrap.agent.health.repository import MARK

PIPES = "/bootstrap-pipe"
EXIT_LOCKED = 11  # of restic
EXIT_NOT_EMPTY, EXIT_NO_ANSWER = 90, 91
EXIT_REFUSED = 92  # of `_LOAD_POSTGRES`, before it has changed anything

# As process 1, the shell must pass on SIGTERM, after which restic releases its lock. `unlock` removes only locks that
# have not been refreshed for 30 minutes.
_PRELUDE = f"""\
for file in /run/secrets/env.*; do [ ! -e "$file" ] || export "${{file##*.}}=$(cat "$file")"; done
trap 'kill $child; wait; exit 143' TERM
once() {{ "$@" & child=$!; wait $child; }}
run() {{ once restic "$@"; code=$?; [ $code = {EXIT_LOCKED} ] || return $code; once restic unlock >&2; once restic "$@"; }}
briefly() {{ once timeout -s KILL "$LIST_TIMEOUT" restic "$@"; code=$?; [ $code != 137 ] || code={EXIT_NO_ANSWER}; return $code; }}
list() {{ briefly snapshots --no-lock --json --tag "$SELECTED"; }}
pipe={PIPES}/$RUN
"""
# restic exits with 10 if there is no repository.
LIST = f"""{_PRELUDE}list; code=$?
[ $code = 10 ] && [ "$1" = create ] || exit $code
briefly init --quiet >&2 && list
"""
# restic saves a snapshot, and exits with 3, if it cannot read some files. Deleting it would need an exclusive lock.
_MARK = f'run backup --quiet --host "$CLUSTER" --tag "$TAGS,{MARK}" --stdin-filename incomplete --stdin-from-command -- echo "$RUN"'
MARK_INCOMPLETE = f"{_PRELUDE}{_MARK}\n"
_BACK_UP = f"""\
run backup --quiet --cleanup-cache --host "$CLUSTER" --tag "$TAGS" "$@"; status=$?
[ $status != 3 ] || {_MARK}
[ $status = 0 ] || exit $status
list
"""
BACK_UP_VOLUME = _PRELUDE + _BACK_UP
# The other job creates the file before it closes the pipe. Without it, restic saves nothing.
BACK_UP_DUMP = f"""{_PRELUDE}mkfifo -m 666 "$pipe" || exit
set -- --stdin-filename "$1" --stdin-from-command -- sh -c 'cat "$0" && test -e "$0.done"' "$pipe"
{_BACK_UP}"""
RESTORE_FILES = f'{_PRELUDE}once restic restore --quiet --no-lock --sparse --delete --target "$2" "$1"\n'
RESTORE_DUMP = f'{_PRELUDE}mkfifo -m 666 "$pipe" && once restic dump --quiet --no-lock "$1" "/$2" >"$pipe"\n'
REQUIRE_EMPTY = f'names=$(ls -A "$1") || exit; case $names in "" | lost+found) ;; *) exit {EXIT_NOT_EMPTY} ;; esac\n'
RESTIC = f'{_PRELUDE}run "$@" >&2\n'

# In the database's image. A pipeline fails if any of its commands does, as far as the image's shells support that.
_BESIDE = f"""\
pipe={PIPES}/$2
if command -v bash >/dev/null; then set -- bash -o pipefail -c "$1"
else set -- sh -c "(set -o pipefail) 2>/dev/null && set -o pipefail; $1"; fi
until [ -p "$pipe" ]; do sleep 0.2 2>/dev/null || sleep 1; done
"""
DUMP = f'{_BESIDE}exec 3>"$pipe"; "$@" >&3 3>&- && : >"$pipe.done"\n'
LOAD = f'{_BESIDE}"$@" <"$pipe" >/dev/null\n'

# `value A B` prints the first of these variables that is set, or the file that A_FILE names, as the official images do.
# These listen on the network only when they have initialised their data.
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
_POSTGRES = f"""{_HELPERS}\
PGHOST=$BOOTSTRAP_HOST PGUSER=$(value POSTGRES_USER) PGPASSWORD=$(value POSTGRES_PASSWORD) PGCONNECT_TIMEOUT=10
export PGHOST PGPASSWORD PGCONNECT_TIMEOUT PGUSER="${{PGUSER:-postgres}}"
await pg_isready
"""
# Existing roles stay, and our own keeps its password. Templates and databases with connections must be dropped too. An
# interrupted load can have dropped postgres or template1, or left a database invalid, which ALTER refuses. Rows are never changed.
_LOAD_POSTGRES = r"""
sql() { psql -XqAtw -v ON_ERROR_STOP=1 "$@"; }
sql -d postgres -c '' </dev/null 2>/dev/null || sql -d template1 -c 'CREATE DATABASE postgres' </dev/null
used=$(sql -d postgres -c 'SELECT subname FROM pg_subscription
  UNION SELECT slot_name FROM pg_replication_slots WHERE active AND database IS NOT NULL LIMIT 1' </dev/null)
[ -z "$used" ] || { echo "first drop the subscription or replication slot $used" >&2; exit 92; }
own=$(sql -d postgres -c 'SELECT quote_ident(current_user)' </dev/null | sed 's/[][\/.*^$]/\\&/g')
LC_ALL=C sed '/^COPY .* FROM stdin;$/,/^\\\.$/b
1,/^\\connect /{
/^DROP ROLE /d
/^ALTER ROLE '"$own"' WITH /d
s/^CREATE ROLE .*;$/DO $role$BEGIN & EXCEPTION WHEN duplicate_object THEN NULL; END$role$;/
s/^DROP DATABASE IF EXISTS \(.*\);$/UPDATE pg_database SET datistemplate = false WHERE datistemplate AND quote_ident(datname) = $name$\1$name$; DROP DATABASE IF EXISTS \1 WITH (FORCE);/
}
s/^DROP DATABASE template1;$/DROP DATABASE IF EXISTS template1 WITH (FORCE);/
s/^DROP DATABASE postgres;$/DROP DATABASE IF EXISTS postgres WITH (FORCE);/' | sql -d postgres
"""
# If root's password is not known, the image's other user reaches its own database.
_MYSQL = f"""{_HELPERS}\
MYSQL_PWD=$(value MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD) user=root
if [ -z "$MYSQL_PWD$(value MARIADB_ALLOW_EMPTY_ROOT_PASSWORD MYSQL_ALLOW_EMPTY_PASSWORD)" ] && [ -n "$(value MARIADB_USER MYSQL_USER)" ]; then
  user=$(value MARIADB_USER MYSQL_USER) MYSQL_PWD=$(value MARIADB_PASSWORD MYSQL_PASSWORD)
fi
export MYSQL_PWD
as_user() {{ program=$1; shift; "$program" --protocol=tcp --host="$BOOTSTRAP_HOST" --user="$user" "$@"; }}
sql() {{ as_user $client --batch --raw --skip-column-names -e "$1" </dev/null; }}
await as_user $admin ping
"""
# Only root could load the objects of another definer.
_DUMP_MYSQL = """\
names=$(sql "SELECT schema_name FROM information_schema.schemata
  WHERE schema_name NOT IN ('information_schema', 'mysql', 'performance_schema', 'sys') AND schema_name NOT LIKE '#%'")
[ -n "$names" ] || { echo '-- There is no database.'; exit; }
for table in views triggers routines events; do
  [ "$user" != root ] || break
  other=$(sql "SELECT definer FROM information_schema.$table WHERE definer <> CURRENT_USER() LIMIT 1")
  [ -z "$other" ] || { echo "$user could not restore the $table of $other: give the service root's password" >&2; exit 1; }
done
set -f; IFS='
'
as_user $dumper $option --single-transaction --no-tablespaces --routines --events --max-allowed-packet=1G --add-drop-database --databases -- $names
"""
# A row can be twice as large in a dump.
_LOAD_MYSQL = """\
limit=$(sql 'SELECT @@GLOBAL.max_allowed_packet')
[ "$user" != root ] || sql 'SET GLOBAL max_allowed_packet = 1073741824'
as_user $client --binary-mode --max-allowed-packet=1G
[ "$user" != root ] || sql "SET GLOBAL max_allowed_packet = $limit"
"""
_MYSQL_PROGRAMS = {
    "mysql": "client=mysql admin=mysqladmin dumper=mysqldump option=--set-gtid-purged=OFF\n",
    "mariadb": "client=mariadb admin=mariadb-admin dumper=mariadb-dump option=\n",
}
# The commands that dump and load.
DATABASES = {
    "postgres": (f"{_POSTGRES}pg_dumpall --no-password --clean --if-exists\n", _POSTGRES + _LOAD_POSTGRES),
    **{name: (own + _MYSQL + _DUMP_MYSQL, own + _MYSQL + _LOAD_MYSQL) for name, own in _MYSQL_PROGRAMS.items()},
}
