"""The shell scripts that the jobs of backups, restores and moves run with `sh -c`.

All values reach them as arguments or variables. The longer parts are files in `programs`.
"""

from __future__ import annotations

from bootstrap.shared.health.repository import MARK
from bootstrap.shared.programs import read_program
from bootstrap.shared.protocol.homes import INCOMPLETE, RETIRED, name_mark

# A dump needs two jobs on one node: one with the database's image, and one with restic. They share a named pipe in this
# volume in memory. So a dump needs no disk space, and the database's image never gets the keys of the repository. The
# pairs are DUMP with BACK_UP_DUMP, and RESTORE_DUMP with LOAD or TEST_DUMP.
PIPES = "/bootstrap-pipe"
ROOM = "/bootstrap-room"  # a volume on the disk of a restore test
EXIT_LOCKED = 11  # of restic
EXIT_NOT_EMPTY = 90
EXIT_NO_ANSWER = 91
EXIT_NO_ROOM = 93
EXIT_STALLED = 95
EXIT_UNSAFE = 96
# A load script of databases.py has failed, before or after it changed anything.
EXIT_REFUSED = 92
EXIT_NOT_LOADED = 94
# A shell or the engine cannot start a program.
EXIT_NOT_EXECUTABLE = 126
EXIT_NOT_FOUND = 127
EXIT_PIPE_CLOSED = 141  # SIGPIPE: the other job has stopped reading


def read_part(path: str, **constants: object) -> str:
    """Return a file of the folder `programs`."""
    return read_program("bootstrap.agent.backups", f"programs/{path}", **constants)


_PRELUDE = read_part("jobs/restic.sh", PIPES=PIPES, MARK=MARK, EXIT_LOCKED=EXIT_LOCKED, EXIT_NO_ANSWER=EXIT_NO_ANSWER)
_SAVE = read_part("jobs/save.sh", EXIT_STALLED=EXIT_STALLED)
CHECKS = read_part("jobs/check_live.sh")
_BACK_UP = _SAVE + CHECKS + read_part("jobs/back_up.sh", EXIT_NOT_FOUND=EXIT_NOT_FOUND, EXIT_UNSAFE=EXIT_UNSAFE)
LIST = _PRELUDE + read_part("jobs/list.sh")
MARK_INCOMPLETE = f"{_PRELUDE}mark_incomplete\n"
BACK_UP_VOLUME = _PRELUDE + _BACK_UP
# Save the data from the pipe under the file name $1. After a successful dump, DUMP creates `$pipe.done` before it
# closes the pipe. Without that file, restic saves nothing.
BACK_UP_DUMP = f"""{_PRELUDE}mkfifo -m 666 "$pipe" || exit
set -- --stdin-filename "$1" --stdin-from-command -- sh -c 'cat "$0" && test -e "$0.done"' "$pipe"
{_BACK_UP}"""
# restic cannot replace a folder that has files with a link. The user must then remove the folder that its error names.
RESTORE_FILES = f'{_PRELUDE}once restic restore --quiet --no-lock --sparse --delete "$@"\n'
# Write the file $2 of the snapshot $1 into the pipe.
RESTORE_DUMP = f'{_PRELUDE}mkfifo -m 666 "$pipe" && once restic dump --quiet --no-lock "$1" "/$2" >"$pipe"\n'
REQUIRE_EMPTY = f'names=$(ls -A "$1") || exit; case $names in "" | lost+found) ;; *) exit {EXIT_NOT_EMPTY} ;; esac\n'

# The five scripts of a move get the folders of the volumes as arguments. A marker file in a folder says that this copy
# is incomplete, or retired (replaced by the new copy). The snapshots of a move lack the tag of backups.
# CLAIM runs on the new node, SEND on the old one, RECEIVE and COMPLETE on the new one, and RETIRE on the old one.
_MOVED = '--host "$CLUSTER" --tag bootstrap-move'
CLAIM = read_part("jobs/claim.sh", INCOMPLETE_FILE=name_mark(INCOMPLETE), EXIT_NOT_EMPTY=EXIT_NOT_EMPTY)
# With --force, restic also reads files whose times have not changed, as after writes through a memory map.
SEND = f'{_PRELUDE}{_SAVE}unlocked save --force {_MOVED} --tag "$TAGS" "$@"\n'
RECEIVE = f'{_PRELUDE}once restic restore latest --tag "$TAGS" --quiet --no-lock --sparse --verify --target /\n'
# The last two steps of a move: unmark the new copy, and mark the old one. If FORGETS is not empty, RETIRE also
# removes the snapshots of moves.
COMPLETE = f'sync; for folder; do rm -f "$folder/{name_mark(INCOMPLETE)}" || exit; done; sync\n'
RETIRE = f"""{_PRELUDE}for folder; do : >"$folder/{name_mark(RETIRED)}" || exit; done; sync
[ -z "$FORGETS" ] || briefly forget --quiet {_MOVED} --unsafe-allow-remove-all >&2
"""
# Run restic with the arguments.
RESTIC = f'{_PRELUDE}run "$@" >&2\n'

_BESIDE = read_part("jobs/beside.sh", BOOTSTRAP_PIPES=PIPES)
DUMP = f'{_BESIDE}exec 3>"$pipe"; "$@" >&3 3>&- && : >"$pipe.done"\n'
LOAD = f'{_BESIDE}"$@" <"$pipe" >/dev/null\n'
TEST_DUMP = _BESIDE + read_part("jobs/test_dump.sh", BOOTSTRAP_ROOM=ROOM, BOOTSTRAP_EXIT_NO_ROOM=EXIT_NO_ROOM)
