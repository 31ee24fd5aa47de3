"""The shell script that wraps each command that bootstrap runs over ssh as root.

Closing the connection does not end a remote command, and the login user cannot signal a command under sudo. So SCRIPT
kills the command when its own stdin is closed.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from bootstrap.remote.runner import SUDO

# -k: sudo asks each time. -S: it reads the password from stdin. -p: the prompt is one byte, which session.py detects.
SUDO_WITH_PASSWORD = ("sudo", "-k", "-S", "-H", "-p", "\x05", "--")
IN_ENGLISH = ("env", "LC_ALL=C")  # the messages of sudo and PAM are parsed, so they must be in English
RESET_LANGUAGE = "unset LC_ALL; "  # the command itself runs in the system's language
RESTORE_CONNECTION = 'export SSH_CONNECTION="$1"; shift; '  # sudo drops the variable, so it is passed as an argument
OUTPUT_START = b"\x02"  # output before this mark comes from the login shell, for example a greeting in .bashrc
ARGUMENTS_END = b"\x03"  # ends the arguments on stdin; without it they were truncated, and the command does not start
ANSWER_END = b"\x04"  # not printed by SCRIPT: a command that keeps running prints it after its first answer
# The steps of the script:
# 1. Unset TMOUT, which hardened hosts set: bash would end each `read` after that many seconds.
# 2. Extend PATH, because on Red Hat's systems sudo does not search /usr/local, where Docker can be installed.
# 3. Print OUTPUT_START. If there are no arguments, read them from stdin.
# 4. Start the command in the background, and a watcher that waits on descriptor 3 for stdin to close. The watcher then
#    kills `timeout` and also its process group, because a signal right after the fork can end `timeout` alone.
# 5. Wait for the command, and stop the watcher.
SCRIPT = """\
unset TMOUT
export PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
printf "\\002"
[ $# -gt 0 ] || {
  read -r size; words=$(head -c "$size"); end=$(printf "\\003")
  case $words in *"$end") eval "set -- ${words%?}"; unset words ;; *) exit 1 ;; esac
}
input=$1; limit=$2; shift 2
[ "$limit" ] || exec "$@"
exec 3<&0
printf %s "$input" | timeout -k 5 "$limit" "$@" 3<&- &
job=$!
{ read -r _ <&3; kill "$job"; kill -s TERM -- "-$job"; } >/dev/null 2>&1 &
wait "$job"; code=$?; kill "$!" 2>/dev/null; exit "$code"
"""


def command_line(arguments: Sequence[str], *, sudo: bool, password: bool) -> str:
    """Return the line for the login shell that runs SCRIPT with these arguments.

    Without arguments, SCRIPT reads them from stdin. `password` says whether sudo has to read a password first.

    The arguments are `INPUT LIMIT COMMAND...`: the text for the command's stdin, and its maximum run time in seconds.
    If LIMIT is empty, the command replaces the script, and reads the connection's stdin itself.
    """
    if sudo:
        as_root = SUDO_WITH_PASSWORD if password else SUDO
        script = RESET_LANGUAGE + RESTORE_CONNECTION + SCRIPT
        start = shlex.join([*IN_ENGLISH, *as_root, "/bin/sh", "-c", script, "sh"]) + ' "$SSH_CONNECTION"'
    else:
        start = shlex.join(["/bin/sh", "-c", SCRIPT, "sh"])
    return " ".join([start, *map(shlex.quote, arguments)])


def encode_arguments(arguments: Sequence[str]) -> bytes:
    """Return the stdin from which SCRIPT reads these arguments: a line with their size, then the shell-quoted words."""
    data = shlex.join(arguments).encode() + ARGUMENTS_END
    return b"%d\n%s" % (len(data), data)
