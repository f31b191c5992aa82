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

# run_part JOB/PART runs a part in this shell, so that its servers outlive its checks, and prints its duration.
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
  TIMES+=("$(printf '%-21s %4d s  %4d s of CPU time  %s' "$1" "$took" "$((COMPUTED - used))" "$word")")
  printf -- '--- %s: %s (%d s)\n' "$1" "$word" "$took"
}

# computed sets COMPUTED to the CPU seconds used by this shell's finished child processes, which shows whether a part
# spends its time working or waiting. The output of times goes through a file, because a pipe or command substitution
# would run it in a subshell and measure only that subshell's children.
computed() {
  times >"$RUN_DIR/times"
  COMPUTED=$(awk 'NR == 2 { for (i = 1; i <= 2; i++) { split($i, t, /[ms]/); all += 60 * t[1] + t[2] } printf "%d", all }' "$RUN_DIR/times")
}

# check TITLE COMMAND... runs COMMAND and counts it as one pass or failure. The output is shown only on failure.
# The subshell must be a separate statement, because bash ignores set -e within an operand of if or ||. The same happens
# if the caller tests the result of check, in which case COMMAND must return each failure explicitly.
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
  printf '      exit %d after %d s; last lines of output:\n' "$rc" "$((SECONDS - from))"
  tail -n 60 "$log" | cut -c 1-400 | sed 's/^/      | /'
  return "$rc"
}

# count TITLE FILE reads the numbers "passed failed skipped" from FILE and adds them to the totals.
count() {
  local passed failed skipped
  if ! read -r passed failed skipped <"$2"; then
    fail "$1: could not read the test counts"
    return 1
  fi
  PASSED=$((PASSED + passed))
  FAILED=$((FAILED + failed))
  SKIPPED=$((SKIPPED + skipped))
  printf '%s: %d passed, %d failed, %d skipped\n' "$1" "$passed" "$failed" "$skipped"
  [ "$failed" -eq 0 ] || FAILURES+=("$1: $failed tests")
  [ "$failed" -eq 0 ]
}

# summary prints the final report. Its last line is always "N passed, M failed", so the result is easy to find in a log.
summary() {
  printf '\n=== summary\n'
  printf '%s\n' "${TIMES[@]}"
  printf '%-21s %4d s\n' total "$SECONDS"
  [ ! -s "$RUN_DIR/notices" ] || cat "$RUN_DIR/notices"
  [ "$SKIPPED" -eq 0 ] || printf '%d tests were skipped\n' "$SKIPPED"
  [ "$FAILED" -eq 0 ] || printf 'failed: %s\n' "${FAILURES[@]}"
  [ "${#FAILED_PARTS[@]}" -eq 0 ] || printf 'to rerun the failed parts: CLAIMONCE_SEED=%d bash .ci/run %s\n' \
    "$SEED" "${FAILED_PARTS[*]}"
  printf '%d passed, %d failed\n' "$PASSED" "$FAILED"
  [ "$FAILED" -eq 0 ]
}
