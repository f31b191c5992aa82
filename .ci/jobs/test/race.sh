# Runs the tests of all modules with -short and the race detector.
# shellcheck shell=bash

test_race() {
  local package
  for package in dedupe dedupe/{reconcile,keys} consumer consumer/internal/worker internal/{rules,engine} \
    store store/{memstore,dynamo,s3blob} \
    adapters/{memqueue,sqs,kafka} ops/{audit,audit/dynamoaudit,telemetry} localstack/awstest \
    tests/{e2e,verifyaws,chaos/killtest,flow/costs,modelcheck,modelcheck/rollingdeploy,simulation,chaos} \
    examples/{worker,production,quickstart,payout,sqsloop,kafkaloop,checkout/shop}; do
    check "$package has tests" has_tests "$package"
  done
  go_test_race 'go test -race -short' -short work
}

has_tests() { compgen -G "$1/*_test.go" >/dev/null || { printf 'no test in %s\n' "$1" && return 1; }; }
