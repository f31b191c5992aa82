# All tests that need nothing but the process they run in, under the race detector.
# shellcheck shell=bash

step_test() {
  local package
  for package in dedupe dedupe/reconcile consumer keys store/memory store/dynamo adapters/memory adapters/sqs adapters/kafka adapters/adaptertest store/storetest store/s3blob audit ops/audit/dynamo telemetry awstest \
    proof/verifyaws proof/killtest internal/testkit/psp internal/testkit/killpoint proof/costs proof/modelcheck proof/simulation proof/campaign examples/worker examples/ledger examples/refund examples/payout examples/sealed \
    examples/sqsloop; do
    check "$package has tests" has_tests "$package"
  done
  tests 'go test -race' -- "${GO_TEST_RACE[@]}" -timeout 20m ./...
}

has_tests() { compgen -G "$1/*_test.go" >/dev/null || { printf 'no test in %s\n' "$1" && return 1; }; }
