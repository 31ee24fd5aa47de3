"""The shell scripts that dump and load PostgreSQL. They run in the database's own image.

database_shell.py defines their shared functions and variables.
"""

from __future__ import annotations

from .database_shell import RAISED, assemble

# Exports the credentials that the image was given, and waits for the server.
_LOGIN_POSTGRES = """\
PGHOST=$BOOTSTRAP_HOST PGUSER=$(value POSTGRES_USER) PGPASSWORD=$(value POSTGRES_PASSWORD)
export PGHOST PGPASSWORD PGCONNECT_TIMEOUT=10 PGAPPNAME=bootstrap-backup PGUSER="${PGUSER:-postgres}"
await pg_isready
"""
# Defines `sql`, which the later fragments use, and fails if replication would block a load.
# The database postgres is recreated if an interrupted load has dropped it, or left it invalid (connection limit -2).
# Parallel index builds are turned off, because they can exceed /dev/shm.
_PROBE_POSTGRES = """\
export PGOPTIONS='-c lc_messages=C -c default_transaction_read_only=off -c max_parallel_maintenance_workers=0'
sql() { psql -XqAtw -v ON_ERROR_STOP=1 "$@"; }
sql -d postgres -c '' </dev/null 2>/dev/null || printf '%s\\n' \\
  "SELECT 'DROP DATABASE postgres' FROM pg_database WHERE datname = 'postgres' AND datconnlimit = -2" \\
  '\\gexec' 'CREATE DATABASE postgres;' | sql -d template1
used=$(sql -d postgres -c 'SELECT subname FROM pg_subscription
  UNION SELECT slot_name FROM pg_replication_slots WHERE active AND database IS NOT NULL LIMIT 1' </dev/null)
[ -z "$used" ] || { echo "first drop the subscription or replication slot $used" >&2; exit 1; }
"""
# Watches for remote clients for two seconds, and fails if there are any. Local clients (health checks) are ignored.
# It then terminates all remote sessions, so that the stale session of a failed machine blocks only one restore. NULLIF
# makes that last query print nothing. A restore test skips the check, because its server has no other clients.
_CLIENTS_POSTGRES = """\
remote="FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
  AND client_addr <> inet_server_addr() AND NOT client_addr << '127/8' AND client_addr <> '::1'"
others="SELECT usename || '@' || host(client_addr) $remote AND application_name <> '$PGAPPNAME';"
if [ -z "$BOOTSTRAP_FREE_KB" ]; then
  found=$({ repeat "$others SELECT pg_sleep(0.005);"; echo "SELECT NULLIF(count(pg_terminate_backend(pid)) >= 0, true) $remote;"; } | sql -d postgres)
  refuse "$found"
fi
"""

# The fragments from here to _KEEP_GOING are programs for sed, which _LOAD_POSTGRES puts between single quotes.

# Lets the dump replace the content of a server that is in use:
# - No role is dropped, and creating an existing role is no error. `$own`, the role that loads, keeps its password.
# - Databases are dropped even if they are templates or have connections. The template flag is cleared with UPDATE,
#   because ALTER refuses a database that an interrupted load has left invalid.
_REPLACE = r"""
1,/^\\connect /{
s/^DROP ROLE .*//
s/^ALTER ROLE '"$own"' WITH .*//
s/^CREATE ROLE .*;$/DO $role$BEGIN & EXCEPTION WHEN duplicate_object THEN NULL; END$role$;/
s/^DROP DATABASE IF EXISTS \(.*\);$/UPDATE pg_database SET datistemplate = false WHERE datistemplate AND quote_ident(datname) = $name$\1$name$; DROP DATABASE IF EXISTS \1 WITH (FORCE);/
}
s/^DROP DATABASE template1;$/DROP DATABASE IF EXISTS template1 WITH (FORCE);/
s/^DROP DATABASE postgres;$/DROP DATABASE IF EXISTS postgres WITH (FORCE);/
"""
# Keeps the names of databases from being converted. The dump sets the encoding for a database while it is still
# connected to the previous database, so that setting is replaced with SQL_ASCII, which converts nothing.
_KEEP_NAMES = r"""
/^-- PostgreSQL database dump$/,/^\\connect /s/^SET client_encoding = .*/SET client_encoding = SQL_ASCII;/
"""
# Replaces the statement with which the dump empties the search path, and sets two options in its place:
# - `search_path` is the database's own, because functions in columns, checks and indexes need it.
# - `client_connection_check_interval` lets the server end a long statement if the load was killed.
_SET_UP_SESSION = r"""
/^SET standard_conforming_strings = /{
n
s/^SELECT pg_catalog.set_config(.search_path., .., false);$/SELECT pg_catalog.set_config(name, CASE name WHEN $$search_path$$ THEN $$pg_catalog, $$ || reset_val ELSE $$1000$$ END, false) FROM pg_catalog.pg_settings WHERE name IN ($$search_path$$, $$client_connection_check_interval$$);/
}
"""
# Adds the calls that TimescaleDB's manual requires before and after its tables are loaded. The image must have the same
# version of TimescaleDB as the dump.
_TIMESCALE = r"""
s/^CREATE EXTENSION IF NOT EXISTS timescaledb WITH SCHEMA \(.*\);$/& SELECT \1.timescaledb_pre_restore();/
s/^-- PostgreSQL database dump complete$/DO $do$DECLARE own text = (SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = $$timescaledb$$); BEGIN IF own IS NOT NULL THEN EXECUTE format($$SELECT %s.timescaledb_post_restore()$$, own); END IF; END$do$;/
"""
# Skips all corrections for the rows of tables, which can look like statements.
_SKIP_ROWS = r"/^COPY .* FROM stdin;$/,/^\\\.$/b"
# This replaces _SKIP_ROWS in a load that continues after errors.
# - Each CREATE DATABASE is repeated with the default settings, in case it fails with the dump's own.
# - If the table of a COPY does not exist, many versions of psql would run its rows as statements. So a table with text
#   columns is created for the rows, and dropped after them. The setting `bootstrap.undo` holds that DROP statement.
_KEEP_GOING = r"""
s/^\(CREATE DATABASE .* WITH TEMPLATE = template0\) ENCODING .*;$/& \1;/
/^COPY .* FROM stdin;$/{
/) FROM stdin;$/!b row
h
s/^COPY \([^ "]*"[^"]*"\)*[^ "]* (\(.*\)) FROM stdin;$/\2,/
s/,/ text,/g
s/,$//
G
s/^\(.*\)\n\(COPY \(\([^ "]*"[^"]*"\)*[^ "]*\) (.*\)$/DO $do$DECLARE name text = $name$\3$name$; BEGIN IF to_regclass(name) IS NULL THEN EXECUTE format($$CREATE SCHEMA IF NOT EXISTS %I$$, (parse_ident(name))[1]); CREATE UNLOGGED TABLE \3 (\1); PERFORM set_config($$bootstrap.undo$$, $$DROP TABLE $$ || name, false); END IF; END$do$; \2/
:row
n
/^\\\.$/!b row
n
s/^/DO $do$BEGIN EXECUTE coalesce(current_setting($$bootstrap.undo$$, true), $$$$); SET bootstrap.undo = $$$$; END$do$;/
b
}
"""

# Loads the dump: `correct` edits it, `client` runs it, and `errors` selects the errors and the end marker from psql's
# output. The error 42P04 (the database exists) is `expected` if _KEEP_GOING repeats each CREATE DATABASE.
_LOAD_POSTGRES = rf"""
own=$(sql -d postgres -c 'SELECT quote_ident(current_user)' </dev/null | sed 's/[][\/.*^$]/\\&/g')
rows='{_SKIP_ROWS}' expected='^$' stop=1
[ -z "$BOOTSTRAP_KEEP_GOING" ] || rows='{_KEEP_GOING}' expected='ERROR:  42P04:' stop=0
correct() {{ LC_ALL=C sed "$rows"'{_REPLACE}{_KEEP_NAMES}{_TIMESCALE}{_SET_UP_SESSION}'; }}
client() {{ sql -d postgres -v ON_ERROR_STOP=$stop -v VERBOSITY=verbose -f -; }}
errors() {{ LC_ALL=C grep -aE '^bootstrap-end$|^{RAISED}|^psql:(<stdin>:[0-9]+:)? (ERROR|FATAL|error):' | grep -av "$expected"; }}
load
"""
_DUMP_POSTGRES = "pg_dumpall --no-password --clean --if-exists\n"
POSTGRES_SCRIPTS = assemble(
    login=_LOGIN_POSTGRES, dump=_DUMP_POSTGRES, probe=_PROBE_POSTGRES, clients=_CLIENTS_POSTGRES, load=_LOAD_POSTGRES
)
