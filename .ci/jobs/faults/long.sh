# All tests that need only Go, with the tag long, new seeds and the race detector.
# shellcheck shell=bash

# Some of these tests wait in real time, so only one package runs at a time.
faults_long() { go_test_race 'go test -race -tags long' -tags long -p 1 work; }
