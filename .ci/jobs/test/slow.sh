# Runs all tests in the packages that -short affects, without the race detector.
# shellcheck shell=bash

# test/race already runs all other packages in full, and the lint job runs vet.
test_slow() {
  # shellcheck disable=SC2046 # word splitting is intended
  go_test 'go test without -short' -vet=off $(slow_packages)
}

# slow_packages prints the packages whose tests call testing.Short or basetest.SkipIfShort. It ignores files with the
# "long" or "integration" tag, which other parts run.
slow_packages() {
  local files
  mapfile -t files < <(git grep -L --untracked -E '^//go:build (long|integration)$' -- \
    '*_test.go' "${OUTSIDE_WORK[@]/#/:!}")
  packages_matching 'Short\(' "${files[@]}"
}
