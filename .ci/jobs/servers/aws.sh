# Tests the worker, the SQS source and the stores on ministack.
# shellcheck shell=bash

servers_aws() {
  local folder
  for folder in store/dynamo store/s3blob ops/audit/dynamoaudit adapters/sqs; do
    check "$folder has integration tests" integration_packages "$folder"
  done
  with_server ministack quick_tests_on_ministack
}

quick_tests_on_ministack() { # URL
  # shellcheck disable=SC2046 # word splitting is intended
  aws_tests ministack "$1" "$1" -short $(aws_packages)
  AWS_ENDPOINT_URL=$1 check 'localstack/setup on ministack' go run ./localstack/setup
  AWS_ENDPOINT_URL=$1 check 'examples/worker on ministack: every operation took effect once' worker_pays_once \
    -queue-url "$1/000000000000/claimonce-refunds" -table claimonce
}

# aws_packages prints each package with integration tests that no other part runs, so new ones are always covered.
aws_packages() {
  integration_packages '*_test.go' | grep -vxF -f <(
    printf '%s\n' ./tests/verifyaws
    postgres_packages
    printf '%s\n' ./{adapters/kafka,producer} ./tests/{chaos/{kafkachaos,killtest,lambda},compat/languages,deploy,kafkaacl}
  )
}

aws_tests() { # TITLE SQS-AND-S3 DYNAMO ARGUMENT...
  CLAIMONCE_SQS_ENDPOINT=$2 CLAIMONCE_S3_ENDPOINT=$2 CLAIMONCE_DYNAMO_ENDPOINT=$3 go_test_integration "$1" "${@:4}"
}
