# Runs the AWS integration tests on ministack, dynalite, moto and LocalStack.
# shellcheck shell=bash

# dynalite has the strictest validation, and does not return the item when a condition fails. moto has an independent
# SQS implementation, and LocalStack has the most widely used one.
ecosystem_emulators() {
  local name
  for name in ministack dynalite moto localstack; do with_server "$name" emulator_tests "$name"; done
}

emulator_tests() { # SERVER URL
  # shellcheck disable=SC2046 # word splitting is intended
  case $1 in
    ministack) aws_tests "$1" "$2" "$2" $(aws_packages | grep -vx ./localstack/awstest) ;; # see ecosystem/awsfacts
    dynalite) aws_tests "$1" '' "$2" ./store/dynamo ./ops/audit/dynamoaudit ;;
    moto) aws_tests "$1" "$2" "$2" ./store/dynamo ./store/s3blob ./ops/audit/dynamoaudit ./adapters/sqs ;;
    localstack) aws_tests "$1" "$2" '' ./adapters/sqs ./localstack/setup ;;
  esac
}
