# Runs the model check, the simulation and the flow tests at full size, followed by fuzzing.
# shellcheck shell=bash

# The "long" tag selects the largest bounds when the race detector is off. Each test adds its results to a shared table.
# The simulation alone needs over an hour of CPU, so the timeout, which is there to catch a hang, allows for two cores.
faults_exhaustive() {
  local -x CLAIMONCE_SUMMARY_TABLE=$RUN_DIR/summary.table
  go_test 'interleavings, chaos runs, malformed input and outages' -tags long -timeout 150m \
    ./tests/modelcheck/... ./tests/{simulation,e2e/malformed,flow,doctest} ./consumer/internal/worker
  with_server ministack histories
  check 'fuzzing' bash .ci/fuzz.sh 2s
  printf '\n'
  cat "$CLAIMONCE_SUMMARY_TABLE"
}

histories() { # URL
  CLAIMONCE_DYNAMO_ENDPOINT=$1 go_test 'histories on awstest and ministack' -tags integration,long ./store/dynamo
}
