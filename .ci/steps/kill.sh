# Workers killed with SIGKILL at each numbered point of their flow: proof/docs/killpoints.md, line by line, on our own servers and on
# one by other people. And a store killed under its worker, by one that keeps its tables on the disk.
# shellcheck shell=bash

step_kill() {
  local port
  case " ${STEPS[*]} " in *' kill '*' proof '*) compute_proof ;; esac # this step and those after it wait most of the time
  kill_tests 'kill points on awstest' '' ''
  check 'install ministack' need_venv ministack || return
  port=$(free_port)
  if check 'start ministack' start_ministack "$port"; then
    kill_tests 'kill points on ministack' "http://127.0.0.1:$port" "http://127.0.0.1:$port"
  fi
  stop ministack
  if check 'install dynalite' need_dynalite; then
    CLAIMONCE_DYNALITE="$(dynalite_path)/node_modules/dynalite/cli.js" \
      tests 'a store that is killed under its worker' -- go test -json -count=1 -timeout 10m -tags kill ./proof/storekill
  fi
}

kill_tests() { # TITLE SQS DYNAMO
  CLAIMONCE_SQS_ENDPOINT=$2 CLAIMONCE_DYNAMO_ENDPOINT=$3 \
    tests "$1" -- go test -json -count=1 -timeout 20m -tags kill ./proof/killtest
}
