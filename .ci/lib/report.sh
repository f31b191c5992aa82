# Counts what passed and failed. Every check and every Go test counts once.
# shellcheck shell=bash

RUN_DIR=$(mktemp -d "${TMPDIR:-/tmp}/claimonce-ci.XXXXXX")
PASSED=0
FAILED=0
SKIPPED=0
FAILURES=()
FAILED_PARTS=()
TIMES=()

pass() { PASSED=$((PASSED + 1)); }

fail() {
  FAILED=$((FAILED + 1))
  FAILURES+=("$1")
  printf 'FAIL  %s\n' "$1"
}

# run_part JOB/PART runs a part in this shell, so that its servers outlive its checks, and prints what it took.
run_part() {
  local from=$SECONDS before=$FAILED counted=$((PASSED + FAILED)) used
  computed
  used=$COMPUTED
  printf '\n=== %s%s\n' "$1" "${CLAIMONCE_SEED:+ (CLAIMONCE_SEED=$CLAIMONCE_SEED)}"
  "${1/\//_}"
  [ "$((PASSED + FAILED))" -gt "$counted" ] || fail "$1 checked nothing"
  local took=$((SECONDS - from)) word=ok
  if [ "$FAILED" -ne "$before" ]; then
    word=FAILED
    FAILED_PARTS+=("$1")
  fi
  computed
  TIMES+=("$(printf '%-21s %4d s  %4d s of processors  %s' "$1" "$took" "$((COMPUTED - used))" "$word")")
  printf -- '--- %s: %s (%d s)\n' "$1" "$word" "$took"
}

# computed keeps in COMPUTED how many seconds of processor time all that this shell has waited for has used: a part that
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

# count TITLE FILE adds the line "passed failed skipped" of a file.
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
  printf '%-21s %4d s\n' total "$SECONDS"
  [ ! -s "$RUN_DIR/notices" ] || cat "$RUN_DIR/notices"
  [ "$SKIPPED" -eq 0 ] || printf '%d tests were skipped\n' "$SKIPPED"
  [ "$FAILED" -eq 0 ] || printf 'failed: %s\n' "${FAILURES[@]}"
  [ "${#FAILED_PARTS[@]}" -eq 0 ] || printf 'to repeat the failed parts: CLAIMONCE_SEED=%d bash .ci/run %s\n' \
    "$SEED" "${FAILED_PARTS[*]}"
  printf '%d passed, %d failed\n' "$PASSED" "$FAILED"
  [ "$FAILED" -eq 0 ]
}
