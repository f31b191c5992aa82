# The worker and the integration tests against ministack, an SQS and DynamoDB server by other people.
# shellcheck shell=bash

# The step second runs these tests. They wait for visibility timeouts, or repeat the store's contract.
SLOW='TestServerContract|TestServerContractOfAFIFOQueue|TestSQS13_ServerDeviations|TestIntegrationHistories'

step_integration() {
  local folder
  for folder in store/dynamo store/s3blob ops/audit/dynamo adapters/sqs; do
    check "$folder has integration tests" tagged_files integration "$folder"
  done
  with_server ministack integration_on_ministack
}

integration_on_ministack() { # URL
  EXCEPT=$SLOW integration_tests ministack "$1" "$1" . ':!adapters/kafka' ':!proof/kafkastorm'
  AWS_ENDPOINT_URL=$1 check 'localstack/setup on ministack' go run ./localstack/setup
  AWS_ENDPOINT_URL=$1 check 'examples/worker on ministack: every operation took effect once' worker_pays_once
}

integration_tests() { # TITLE SQS-AND-S3 DYNAMO FOLDER...
  CLAIMONCE_SQS_ENDPOINT=$2 CLAIMONCE_S3_ENDPOINT=$2 CLAIMONCE_DYNAMO_ENDPOINT=$3 tagged_run "$1" integration "${@:4}" \
    ':!*postgres*'
}
