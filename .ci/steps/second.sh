# The integration tests on more servers. dynalite validates most strictly, and returns no item with a failed condition.
# moto has another SQS, and LocalStack has the most used one. ministack gets only the tests that the gate leaves out.
# shellcheck shell=bash

step_second() {
  local name
  for name in ministack dynalite moto localstack; do with_server "$name" second_tests "$name"; done
}

second_tests() { # SERVER URL
  case $1 in
    ministack) ONLY=$SLOW integration_tests "$1" "$2" "$2" adapters/sqs store/dynamo ;;
    dynalite) integration_tests "$1" '' "$2" store/dynamo ops/audit/dynamo ;;
    moto) integration_tests "$1" "$2" "$2" store/dynamo store/s3blob ops/audit/dynamo adapters/sqs ;;
    localstack) integration_tests "$1" "$2" '' adapters/sqs localstack/setup ;;
  esac
}
