# The model check, the simulation and the flow targets at their largest, and fuzzing.
# shellcheck shell=bash

# Without the race detector, the tag long selects the largest bounds. The tests add their figures to one table.
faults_exhaustive() {
  local -x CLAIMONCE_SUMMARY_TABLE=$RUN_DIR/summary.table
  go_test 'interleavings, chaos runs, malformed input and outages' -tags long -timeout 60m \
    ./tests/modelcheck/... ./tests/{simulation,e2e/malformed,flow,doctest} ./consumer/internal/worker
  with_server ministack histories
  check 'fuzzing' bash .ci/fuzz.sh 2s
  printf '\n'
  cat "$CLAIMONCE_SUMMARY_TABLE"
}

histories() { # URL
  CLAIMONCE_DYNAMO_ENDPOINT=$1 go_test 'histories on awstest and ministack' -tags integration,long ./store/dynamo
}
