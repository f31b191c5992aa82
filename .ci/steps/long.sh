# Tests that start processes, wait in real time or compute for many seconds.
# The randomised tests also run here, with more seeds than in the gate, and different ones.
# shellcheck shell=bash

step_long() {
  local packages
  # TestRunInAnotherProcess is the child process of other tests.
  EXCEPT=TestRunInAnotherProcess tagged_run 'processes and real time' long .
  mapfile -t packages < <(packages_matching 'basetest\.(FirstSeed|SeedCount|Seeds)\(' '*_test.go')
  tests 'other seeds' -- "${GO_TEST_RACE[@]}" -timeout 20m "${packages[@]}"
}
