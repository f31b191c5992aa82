# All tests that need nothing but the process they run in, under the race detector.
# shellcheck shell=bash

step_test() {
  local package
  for package in dedupe dedupe/{reconcile,keys} consumer internal/{rules,engine,worker} store \
    store/{memory,dynamo,storetest,s3blob} \
    adapters/{memory,sqs,kafka,adaptertest} ops/{audit,audit/dynamo,telemetry} localstack/awstest \
    proof/{e2e,verifyaws,killtest,costs,modelcheck,modelcheck/versions,simulation,campaign} \
    internal/testkit/{psp,killpoint} \
    examples/{worker,production,quickstart,payout,sqsloop,checkout/shop}; do
    check "$package has tests" has_tests "$package"
  done
  tests 'go test -race' -- "${GO_TEST_RACE[@]}" -timeout 20m work
}

has_tests() { compgen -G "$1/*_test.go" >/dev/null || { printf 'no test in %s\n' "$1" && return 1; }; }
