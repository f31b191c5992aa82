# Runs tests that compute beside a step that waits. They use fake time, and run at the lowest priority.
# shellcheck shell=bash

# beside NAME COMMAND... starts a command that prints go test -json.
beside() {
  local name=$1
  shift
  python3 .ci/lib/gotests.py --beside --counts "$RUN_DIR/$name.counts" "$@" >"$RUN_DIR/$name.out" 2>&1 </dev/null &
  printf '%d\n' "$!" >"$RUN_DIR/$name.pid"
}

# joined NAME TITLE waits for it, prints what it said, and counts its tests. What was never started counts as a failure.
joined() {
  wait "$(cat "$RUN_DIR/$1.pid")"
  rm -f "$RUN_DIR/$1.pid"
  cat "$RUN_DIR/$1.out"
  count "$2" "$RUN_DIR/$1.counts"
}
