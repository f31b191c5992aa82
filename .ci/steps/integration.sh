# The worker and the integration tests against ministack, an SQS and DynamoDB server by other people.
# shellcheck shell=bash

# SLOW tests wait for visibility timeouts, or repeat the store's contract with other settings. The step second runs them.
SLOW='TestServerContract|TestServerContractOfAFIFOQueue|TestSQS13_ServerDeviations|TestIntegrationHistories'

step_integration() {
  local port url folder
  for folder in store/dynamo store/s3blob ops/audit/dynamo adapters/sqs; do
    check "$folder has integration tests" tagged_files integration "$folder"
  done
  check 'install ministack' need_venv ministack || return
  port=$(free_port)
  url=http://127.0.0.1:$port
  if check 'start ministack' start_ministack "$port"; then
    EXCEPT=$SLOW integration_tests ministack "$url" "$url" . ':!adapters/kafka' ':!proof/kafkastorm'
    AWS_ENDPOINT_URL=$url check 'localstack/setup on ministack' go run ./localstack/setup
    AWS_ENDPOINT_URL=$url check 'examples/worker on ministack: every operation took effect once' worker_pays_once
  fi
  stop ministack
}

integration_tests() { # TITLE SQS-AND-S3 DYNAMO FOLDER...
  CLAIMONCE_SQS_ENDPOINT=$2 CLAIMONCE_S3_ENDPOINT=$2 CLAIMONCE_DYNAMO_ENDPOINT=$3 tagged_run "$1" integration "${@:4}" \
    ':!*postgres*'
}
