# Saves a snapshot of the arguments, and then prints the list of snapshots. With IS_LIVE, the last argument is the folder
# of a volume whose services were not stopped, and the checks of check_live.sh run.

if [ -n "$IS_LIVE" ]; then
  for last; do :; done
  for tool in find od tr; do
    command -v "$tool" >/dev/null || exit "$EXIT_NOT_FOUND"
  done
  check_before "$last" || exit "$EXIT_UNSAFE"
fi

unlocked save --cleanup-cache --host "$CLUSTER" --tag "$TAGS" "$@"
status=$?
if [ $status = 0 ] && [ -n "$IS_LIVE" ]; then
  check_after || status=$EXIT_UNSAFE
fi

case $status in 3 | "$EXIT_UNSAFE") mark_incomplete ;; esac
[ "$status" = 0 ] || exit "$status"
list
