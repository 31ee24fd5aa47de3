"""HOLD, the script that takes the operator lock on one manager and reads its facts in the same exchange.

It ends with its connection, or after a minute without a heartbeat, for example when a laptop was closed.
"""

from __future__ import annotations

from dataclasses import dataclass

from bootstrap.providers.ssh.paths import LOCK, STORE
from bootstrap.providers.ssh.probe import FACTS_SCRIPT, parse_facts
from bootstrap.providers.ssh.probe.text import fill
from bootstrap.providers.ssh.state import Facts
from bootstrap.providers.ssh.store import CREATE, EXIT_STALE
from bootstrap.remote.runner import Result

# Takes the file lock on descriptor 9, and sets $ours if that succeeds. Of the arguments, the description of this run goes
# into the file LOCK, and the host's role stays for _REPORT. Prints `busy`, or `held TIME` with the time of the last
# release, which is 0 if there was none. SIGPIPE is ignored, so that _RELEASE also runs if the run was killed before it
# read an answer.
_TAKE = fill(
    r"""
info=$1; set -- "$2"; released=; ours=; trap '' PIPE
mkdir -p /run/bootstrap && chmod 0755 /run/bootstrap || exit 1
[ ! -e @LOCK@.flock ] || released=yes
exec 9>>@LOCK@.flock || exit 1
if flock -n 9; then
  [ -z "$released" ] || released=$(LC_ALL=C stat -c %.9Y @LOCK@.flock)
  umask 022; printf '%s\n' "$info" >@LOCK@; echo $$ >@LOCK@.pid; ours=yes
  echo "held ${released:-0}"
else
  echo busy
fi
""",
    LOCK=LOCK,
)
# Prints the host's state, and then `now TIME`. The byte 4 ends the first answer.
_REPORT = fill(
    r"""
(
@FACTS_SCRIPT@
) 9>&-
printf 'now %s\n\004' "$(date +%s.%N)"
""",
    FACTS_SCRIPT=FACTS_SCRIPT,
)
# Ends the script unless the lock is $ours. Otherwise each $line of input is a heartbeat (""), `release`, or an event for
# the audit trail (NAME JSON). Each one is answered, because a successful write does not prove that the host has received
# it: with `.`, or with `!` for an event that cannot be stored.
_SERVE = fill(
    r"""
[ "$ours" ] || exit 0
while line=$(timeout 60 sh -c 'IFS= read -r line && printf %s "$line"'); do
  case $line in
    '') printf . ;;
    release) break ;;
    *) printf '%s\n' "${line#* }" | (set -- @STORE@/audit "${line%% *}"
@CREATE@
       ) 9>&-; case $? in 0 | @EXIT_STALE@) printf . ;; *) printf ! ;; esac ;;
  esac
done
""",
    STORE=STORE,
    CREATE=CREATE,
    EXIT_STALE=EXIT_STALE,
)
# Records the time of the release for the next _TAKE, frees the lock, and only then answers a last $line `release`.
_RELEASE = fill(
    r"""
rm -f @LOCK@ @LOCK@.pid; touch @LOCK@.flock; exec 9>&-
[ "$line" != release ] || printf .
""",
    LOCK=LOCK,
)
HOLD = f"{_TAKE}\n{_REPORT}\n{_SERVE}\n{_RELEASE}\n"


@dataclass(frozen=True)
class HoldAnswer:
    """The first answer of HOLD."""

    verdict: str  # the line of _TAKE
    report: str  # the lines of _REPORT

    @classmethod
    def parse(cls, text: str) -> HoldAnswer:
        verdict, _, report = text.partition("\n")
        return cls(verdict, report)

    @property
    def is_held(self) -> bool:
        """Whether this run has got the lock."""
        return self.verdict.startswith("held")

    def parse_facts(self, where: str) -> Facts:
        """Return the host's state. Raises BootstrapError if the answer has none."""
        return parse_facts(Result(0, self.report), where)

    def seconds_since_release(self) -> float:
        """Return the time from the last release until the host's state was read. Only for a lock that `is_held`."""
        released_at = float(self.verdict.split()[1])
        host_time = float(self.report.rpartition("now ")[2])
        return host_time - released_at
