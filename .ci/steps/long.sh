# Tests that start processes, wait in real time or compute for many seconds.
# The randomised tests also run here, with more seeds than in the gate, and different ones.
# shellcheck shell=bash

step_long() {
  local packages
  # TestRunInAnotherProcess is the child process of other tests. The step bench runs the tests of its own module.
  EXCEPT=TestRunInAnotherProcess tagged_run 'processes and real time' long . ':!proof/bench'
  mapfile -t packages < <(packages_matching 'basetest\.(FirstSeed|SeedCount|Seeds)\(' '*_test.go')
  tests 'other seeds' -- "${GO_TEST_RACE[@]}" -timeout 20m "${packages[@]}"
}
