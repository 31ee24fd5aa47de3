"""Shell scripts that prepare a host for the cluster, and remove bootstrap from it.

Each runs as root with `sh -c SCRIPT sh ARGUMENTS…`. The agent's verb `give-back` restores the engine's original
configuration.
"""

from bootstrap.providers.ssh.paths import APPLIED, IDENTITY

# A part of PREPARE for an engine that keeps running. It writes the files that a completed first boot leaves behind, so
# that neither the engine nor its data is reset.
KEEP = """\
cd /var/lib/bootstrap/agent && read -r machine </etc/machine-id || exit 1
  [ -s memory.json ] || { printf '{"instance": "%s"}' "$machine" >memory.json && sync memory.json; } || exit 1
  echo yes >/var/lib/bootstrap/prepared || exit 1"""
# Prepares a host. The first line of stdin is the host's identity, and the rest is its boot script. Arguments:
#   $1   the digest of the host's settings
#   $2   `keep-engine` if a running engine must not be restarted, else `start-engine`
#   $3   `invited` if the host has yet to join, else `member`
#   $4…  an optional command that runs at the end
# Steps:
# 1. Create the file `without-engine` if the host has no engine, containerd or volumes. Only then does `down --purge`
#    delete these, so that whatever was there before bootstrap stays.
# 2. Write the identity.
# 3. With `keep-engine`, run KEEP. Otherwise fail if an unprepared host has started containers since the plan was made.
#    Containers that restart again and again do not count as running, as in `docker info` (`Facts.busy`).
# 4. Run the boot script from a file, so that the next boot can repeat it after an interruption. For an invited host,
#    it gets BOOTSTRAP_INVITED, which is `running` if a kept engine runs, else `yes`.
# 5. Reload the kept engine of a member, and write the digest and the uptime to APPLIED.
PREPARE = f"""\
umask 077; mkdir -p /etc/bootstrap /run/bootstrap /var/lib/bootstrap/store /var/lib/bootstrap/agent && chmod 0755 /run/bootstrap || exit 1
command -v dockerd >/dev/null || command -v containerd >/dev/null || [ -e /var/lib/docker/volumes ] ||
  touch /var/lib/bootstrap/without-engine
IFS= read -r identity && printf '%s\\n' "$identity" >{IDENTITY}.new && mv {IDENTITY}.new {IDENTITY} || exit 1
if [ "$2" = keep-engine ]; then {KEEP}; elif [ ! -e /var/lib/bootstrap/prepared ] && systemctl is-active --quiet docker.service &&
  [ -n "$(docker ps -q --filter status=running --filter status=paused 2>/dev/null)" ]; then
  echo "containers have started on this host in the meantime; run the same command again" >&2; exit 1
fi
if [ "$3" = invited ]; then
  export BOOTSTRAP_INVITED=yes; read -r pid 2>/dev/null </run/docker.pid
  [ "$2" != keep-engine ] || [ ! -d "/proc/${{pid:-none}}" ] || BOOTSTRAP_INVITED=running
fi
cat >/run/bootstrap/pushed.sh && sh /run/bootstrap/pushed.sh >&2 || exit 1
[ "$2" != keep-engine ] || [ "$3" = invited ] || systemctl reload --no-block docker.service
read -r now _ </proc/uptime; rm -f /run/bootstrap/pushed.sh; printf '%s %s\\n' "$1" "$now" >{APPLIED} || exit 1
shift 3; [ $# = 0 ] || exec "$@"
"""
# Starts an engine that is down with its original configuration, so that it can leave its swarm. If it does not start,
# the swarm's data is moved to `swarm.left`, so that the engine is in no swarm after a repair.
REVIVE = """\
systemctl disable --now --quiet bootstrap-agent.service docker-swarm-join.service bootstrap-boot.service 2>/dev/null
agent=/usr/local/lib/bootstrap/agent.pyz
[ ! -e "$agent" ] || timeout 60 python3 -I "$agent" give-back
systemctl reset-failed docker.service docker.socket bootstrap-boot.service 2>/dev/null
timeout 120 systemctl start docker.service && exit 0
systemctl stop docker.service docker.socket
root=$(sed -n 's/.*"root": "\\([^"]*\\)".*/\\1/p' /var/lib/bootstrap/agent/engine-root.json 2>/dev/null)
swarm=${root:-/var/lib/docker}/swarm
[ ! -d "$swarm" ] || { rm -rf "$swarm.left" && mv "$swarm" "$swarm.left"; }
exit 3
"""
EXIT_ENGINE_DOWN = 3  # exit code of REVIVE if the engine does not start
# Deletes /var/lib/bootstrap, with the host's copy of the control object. The folder `local` stays: it has the clusters
# of the provider `local`, which can be on the same machine, and their backups.
FORGET = """\
[ -d /var/lib/bootstrap ] || exit 0
cd / && find /var/lib/bootstrap -mindepth 1 -maxdepth 1 ! -name local -exec rm -rf {} + || exit 1
rmdir --ignore-fail-on-non-empty /var/lib/bootstrap
"""
# The same as one command for a person, also in the shells zsh and fish.
FORGET_BY_HAND = "find /etc/bootstrap /var/lib/bootstrap -mindepth 1 -maxdepth 1 ! -name local -exec rm -rf {} +"
# Removes bootstrap's units and files from a host. Each argument is the given word, or empty:
#   $1  `known`: keep /var/lib/bootstrap with the control object; otherwise FORGET runs at the end
#   $2  `purge`: also delete the engine, its data and its packages, unless they were there before bootstrap
#   $3  `stays`: the host stays in the swarm, so its HTTPS proxy keeps the sites' certificates
LEAVE = (
    """\
known=$1; purge=$2; stays=$3
cd /etc/systemd/system || exit 1
set -- bootstrap-agent.service bootstrap-rotate.timer docker-swarm-join.service bootstrap-prepare.service bootstrap-boot.service
units=; for unit; do [ ! -e "$unit" ] || units="$units $unit"; done
[ -z "$units" ] || systemctl disable --now --quiet $units # it reloads systemd first, so that the engine does not stop too
[ ! -e /run/bootstrap/logs.json ] || systemctl stop bootstrap-logs.service 2>/dev/null
agent=/usr/local/lib/bootstrap/agent.pyz
ran=; [ ! -e /run/docker.pid ] || ran=yes
[ ! -e "$agent" ] || python3 -I "$agent" give-back || echo "cannot restore daemon.json or the firewall; they may still have bootstrap's entries" >&2
rm -f "$@" bootstrap-rotate.service docker.service.d/bootstrap-*.conf /var/lib/systemd/timers/stamp-bootstrap-*
rmdir --ignore-fail-on-non-empty docker.service.d 2>/dev/null
if [ "$purge" = purge ] && [ -e /var/lib/bootstrap/without-engine ]; then
  systemctl stop docker.socket docker.service containerd.service
  tools="docker.io docker-cli docker-ce docker-ce-cli containerd.io containerd runc"
  if command -v apt-get >/dev/null; then
    apt-mark unhold docker-ce docker-ce-cli containerd.io >/dev/null 2>&1
    DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l apt-get -q -y purge $(dpkg-query -W -f '${Package}\\n' $tools 2>/dev/null) >&2 || exit 1
  else
    dnf -q -y remove docker $tools >&2 || exit 1
  fi
  rm -rf /var/lib/docker /var/lib/containerd /etc/docker; ran=
fi
rm -rf /etc/bootstrap /usr/local/lib/bootstrap
[ "$stays" = stays ] && [ -e /var/lib/bootstrap-https/proxy/caddy.json ] || rm -rf /var/lib/bootstrap-https
find /run/bootstrap -mindepth 1 ! -name 'operator*' -delete # the files of the lock stay, because this run holds it
systemctl daemon-reload
[ -z "$ran" ] || [ -e /run/docker.pid ] || systemctl start docker.service # `give-back` stops it to end its metrics
systemctl reset-failed 'bootstrap-*' docker-swarm-join.service 2>/dev/null # else systemd remembers these units
[ "$known" != known ] || exit 0
"""
    + FORGET
)
# Leave a swarm that bootstrap does not manage. A manager must be demoted first, unless it is the last one.
LEAVE_FOREIGN = """\
systemctl start docker.service || exit 1
me=$(docker info --format '{{.Swarm.NodeID}}')
if [ "$(docker info --format '{{.Swarm.ControlAvailable}}')" = true ]; then
  if [ "$(docker node ls --filter role=manager --quiet | wc -l)" -gt 1 ]; then
    docker node demote "$me" >&2 || exit 1
    for _ in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20; do
      [ "$(docker info --format '{{.Swarm.ControlAvailable}}')" = true ] || break
      sleep 1
    done
  else
    docker swarm leave --force >&2
    exit
  fi
fi
docker swarm leave >&2
"""
