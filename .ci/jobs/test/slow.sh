# The packages in which -short skips a test, without -short and without the race detector.
# shellcheck shell=bash

# All other packages have run in full in test/race. The job lint runs vet.
test_slow() {
  # shellcheck disable=SC2046 # one word for each package
  go_test 'go test without -short' -vet=off $(slow_packages)
}

# A test asks for -short through testing.Short or basetest.SkipIfShort. Files with a build tag belong to other parts.
slow_packages() {
  local files
  mapfile -t files < <(git grep -L --untracked -E '^//go:build (long|integration)$' -- \
    '*_test.go' "${OUTSIDE_WORK[@]/#/:!}")
  packages_matching 'Short\(' "${files[@]}"
}
