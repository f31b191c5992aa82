# SIGKILL for a worker at each point of its flow, and for its store.
# shellcheck shell=bash

faults_kill() {
  kill_points awstest ''
  with_server ministack kill_points ministack
  check 'install dynalite' need_npm dynalite || return
  CLAIMONCE_DYNALITE="$(npm_path dynalite)/node_modules/dynalite/cli.js" \
    go_test 'a store that is killed under its worker' -tags integration ./tests/chaos/storekill
}

kill_points() { # SERVER URL
  CLAIMONCE_SQS_ENDPOINT=$2 CLAIMONCE_DYNAMO_ENDPOINT=$2 \
    go_test "kill points on $1" -tags integration ./tests/chaos/killtest
}
