# Runs all tests that need only Go and jq, with the "long" tag, fresh seeds and the race detector.
# shellcheck shell=bash

# Some of these tests wait in real time, so only one package runs at a time.
faults_long() {
  check 'install jq' need_jq || return
  go_test_race 'go test -race -tags long' -tags long -p 1 work
}

need_jq() { command -v jq || apt_install jq; }
