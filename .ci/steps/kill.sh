# Kills workers with SIGKILL at each point of proof/docs/killpoints.md, and kills a store under its worker.
# shellcheck shell=bash

step_kill() {
  case " ${STEPS[*]} " in *' kill '*' proof '*) compute_proof ;; esac # the next steps wait most of the time
  kill_points awstest ''
  with_server ministack kill_points ministack
  check 'install dynalite' need_npm dynalite || return
  CLAIMONCE_DYNALITE="$(npm_path dynalite)/node_modules/dynalite/cli.js" \
    tests 'a store that is killed under its worker' -- go test -json -count=1 -timeout 10m -tags kill ./proof/storekill
}

kill_points() { # SERVER URL
  CLAIMONCE_SQS_ENDPOINT=$2 CLAIMONCE_DYNAMO_ENDPOINT=$2 \
    tests "kill points on $1" -- go test -json -count=1 -timeout 20m -tags kill ./proof/killtest
}
