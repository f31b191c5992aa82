#!/usr/bin/env bash
# Runs each fuzz target in turn, because go test can fuzz only one at a time. Usage: bash .ci/fuzz.sh 30s
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

span=${1:-30s}

fuzz() { # TARGET PACKAGE
  go test -run '^$' -fuzz "^$1\$" -fuzztime "$span" -fuzzminimizetime 10x "$2" </dev/null | tee "$said"
}

# Before Go 1.27, reaching -fuzztime is occasionally reported as a failure: https://go.dev/issue/75804. only_over
# recognizes that case by the absence of a saved failing input, a panic or a test error.
only_over() { grep -q '^ *context deadline exceeded$' "$said" && ! grep -qE 'Failing input written|panic:|_test\.go:' "$said"; }

found=0 inputs=0
said=$(mktemp)
trap 'rm -f "$said"' EXIT
while IFS=: read -r file target; do
  found=$((found + 1))
  printf '== %s %s\n' "$file" "$target"
  fuzz "$target" "./$(dirname "$file")" || only_over
  tried=$(sed -n 's/.*execs: \([0-9]*\).*/\1/p' "$said" | tail -n 1)
  inputs=$((inputs + ${tried:-0}))
done < <(git grep --untracked -oE '^func Fuzz[A-Za-z0-9_]*' -- '*_test.go' | sed 's/:func /:/')
printf '%d fuzz targets, %d inputs\n' "$found" "$inputs"
[ "$found" -gt 0 ]
if [ -n "${CLAIMONCE_SUMMARY_TABLE:-}" ]; then
  printf 'fuzzing: %d targets, %s each, %d inputs; nothing found\n' "$found" "$span" "$inputs" \
    >>"$CLAIMONCE_SUMMARY_TABLE"
fi
