# Wraps each command that runs over ssh. shell.py names its arguments and its marks. The steps:
# 1. Unset TMOUT, which hardened hosts set: bash would end each `read` after that many seconds.
# 2. Extend PATH, because on Red Hat's systems sudo does not search /usr/local, where Docker can be installed.
# 3. Print OUTPUT_START. If there are no arguments, read them from stdin.
# 4. Start the command in the background, and a watcher that waits on descriptor 3 for stdin to close. The watcher then
#    kills `timeout` and also its process group, because a signal right after the fork can end `timeout` alone.
# 5. Wait for the command, and stop the watcher. Once that has begun to kill, it ignores this signal.

unset TMOUT
export PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
printf "\002"
[ $# -gt 0 ] || {
  read -r size
  words=$(head -c "$size")
  end=$(printf "\003")
  case $words in
  *"$end")
    eval "set -- ${words%?}"
    unset words
    ;;
  *) exit 1 ;;
  esac
}

input=$1
limit=$2
shift 2
[ "$limit" ] || exec "$@"
exec 3<&0
printf %s "$input" | timeout -k 5 "$limit" "$@" 3<&- &
job=$!
{
  read -r _ <&3
  trap "" TERM
  kill "$job"
  kill -s TERM -- "-$job"
} >/dev/null 2>&1 &
wait "$job"
code=$?
kill "$!" 2>/dev/null
exit "$code"
