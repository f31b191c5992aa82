# Counts what passed and failed. A step is a group of checks; every check and every Go test counts once.
# shellcheck shell=bash

RUN_DIR=$(mktemp -d "${TMPDIR:-/tmp}/claimonce-ci.XXXXXX")
PASSED=0
FAILED=0
SKIPPED=0
FAILURES=()
FAILED_STEPS=()
TIMES=()

pass() { PASSED=$((PASSED + 1)); }

fail() {
  FAILED=$((FAILED + 1))
  FAILURES+=("$1")
  printf 'FAIL  %s\n' "$1"
}

# step NAME runs step_NAME in this shell, so that servers it starts outlive its checks, and prints what it took.
step() {
  local from=$SECONDS before=$FAILED used
  computed
  used=$COMPUTED
  printf '\n=== %s%s\n' "$1" "${CLAIMONCE_SEED:+ (CLAIMONCE_SEED=$CLAIMONCE_SEED)}"
  "step_$1"
  local took=$((SECONDS - from)) word=ok
  if [ "$FAILED" -ne "$before" ]; then
    word=FAILED
    FAILED_STEPS+=("$1")
  fi
  computed
  TIMES+=("$(printf '%-12s %4d s  %4d s of processors  %s' "$1" "$took" "$((COMPUTED - used))" "$word")")
  printf -- '--- %s: %s (%d s)\n' "$1" "$word" "$took"
}

# computed keeps in COMPUTED how many seconds of processor time all that this shell has waited for has used: a step that
# uses little of it waits. Not by a pipe or a substitution: a subshell has children of its own.
computed() {
  times >"$RUN_DIR/times"
  COMPUTED=$(awk 'NR == 2 { for (i = 1; i <= 2; i++) { split($i, t, /[ms]/); all += 60 * t[1] + t[2] } printf "%d", all }' "$RUN_DIR/times")
}

# check TITLE COMMAND... counts one. Its output is kept in a file and shown only where it fails.
# The subshell stands alone on its line: as an operand of if or ||, bash would switch its set -e off.
# So does a caller that tests the result of check. Its COMMAND must then return each failure itself.
check() {
  local title=$1 log rc from=$SECONDS
  shift
  log=$(mktemp "$RUN_DIR/check.XXXXXX")
  (
    set -euo pipefail
    "$@"
  ) >"$log" 2>&1 </dev/null
  rc=$?
  if [ "$rc" -eq 0 ]; then
    pass
    printf 'ok    %s (%d s)\n' "$title" "$((SECONDS - from))"
    return 0
  fi
  fail "$title"
  printf '      exit %d after %d s; the end of its output:\n' "$rc" "$((SECONDS - from))"
  tail -n 60 "$log" | cut -c 1-400 | sed 's/^/      | /'
  return "$rc"
}

# tests TITLE COMMAND... runs a command that prints go test -json and adds every test to the counts.
tests() {
  local title=$1 counts
  shift
  counts=$(mktemp "$RUN_DIR/counts.XXXXXX")
  python3 .ci/lib/gotests.py --counts "$counts" "$@"
  count "$title" "$counts"
}

# GO_TEST_RACE is go test -json under the race detector, guarded against the detector's own crash.
# It leaves vet to the step lint.
# shellcheck disable=SC2034 # the steps use it
GO_TEST_RACE=(go test -race -vet=off -json -count=1 -exec "python3 '$ROOT/.ci/lib/racecrash.py' '$RUN_DIR/notices'")

# count TITLE FILE adds what gotests.py has counted.
count() {
  local passed failed skipped
  if ! read -r passed failed skipped <"$2"; then
    fail "$1: the counter of tests ended early"
    return 1
  fi
  PASSED=$((PASSED + passed))
  FAILED=$((FAILED + failed))
  SKIPPED=$((SKIPPED + skipped))
  printf '%s: %d passed, %d failed, %d skipped\n' "$1" "$passed" "$failed" "$skipped"
  [ "$failed" -eq 0 ] || FAILURES+=("$1: $failed tests")
  [ "$failed" -eq 0 ]
}

# summary prints the closing lines; the very last one is plain, so that any reader of a log can tell.
summary() {
  printf '\n=== summary\n'
  printf '%s\n' "${TIMES[@]}"
  printf '%-12s %4d s\n' total "$SECONDS"
  [ ! -s "$RUN_DIR/notices" ] || cat "$RUN_DIR/notices"
  [ "$SKIPPED" -eq 0 ] || printf '%d tests were skipped\n' "$SKIPPED"
  [ "$FAILED" -eq 0 ] || printf 'failed: %s\n' "${FAILURES[@]}"
  [ "$FAILED" -eq 0 ] || printf 'to repeat the failed steps: CLAIMONCE_SEED=%d bash .ci/run %s\n' \
    "$SEED" "${FAILED_STEPS[*]}"
  [ "$((PASSED + FAILED))" -gt 0 ] || fail 'nothing was run'
  printf '%d passed, %d failed\n' "$PASSED" "$FAILED"
  [ "$FAILED" -eq 0 ]
}
