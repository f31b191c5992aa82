#!/usr/bin/env bash
# Looks for flaky tests. Usage: bash .ci/stress.sh COUNT PACKAGE...
#
# Each package must pass COUNT times in a row under the race detector, on an overloaded machine. Two packages per core
# run concurrently, and busy loops consume any remaining CPU time. Set RUN to select tests, as with go test -run.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

repeat() { # FOLDER
  local binary run name=${1#"$ROOT"/}
  binary=$(mktemp -d "$WORK/package.XXXXXX")/test
  cd "$1" && go test -race -c -o "$binary" || return 1
  for ((run = 1; run <= COUNT; run++)); do
    if ! python3 "$ROOT/.ci/lib/racecrash.py" "$WORK/crashes" "$binary" -test.timeout=30m -test.run="${RUN:-}" \
      >"$binary.$run.log"; then
      printf 'FAIL  %s: run %d\n%s\n' "$name" "$run" "$(head -n 200 "$binary.$run.log")"
      return 1
    fi
  done
  printf 'ok    %s: %d times (%d s)\n' "$name" "$COUNT" "$SECONDS"
}

[[ ${1:-} =~ ^[1-9][0-9]*$ && $# -ge 2 ]] || { echo 'usage: bash .ci/stress.sh COUNT PACKAGE...' >&2 && exit 2; }
folders=$(go list -f '{{if or .TestGoFiles .XTestGoFiles}}{{.Dir}}{{end}}' "${@:2}")
[ -n "$folders" ] || { echo "no tests in ${*:2}" >&2 && exit 2; }

WORK=$(mktemp -d)
export WORK ROOT=$PWD COUNT=$1
export -f repeat
touch "$WORK/crashes"
trap 'cat "$WORK/crashes"; rm -rf "$WORK"' EXIT

cores=$(getconf _NPROCESSORS_ONLN)
for ((core = 0; core < cores; core++)); do
  nice -n 15 bash -c "while kill -0 $$; do :; done" 2>/dev/null & # exits when this script does
done
xargs -P $((2 * cores)) -I FOLDER bash -c 'repeat "$1"' repeat FOLDER <<<"$folders"
