# Rehearses make verify-aws on awstest, with latency, jitter, index lag and only the documented permissions.
# shellcheck shell=bash

ecosystem_account() {
  check 'tests/verifyaws has integration tests' integration_packages tests/verifyaws
  go_test 'make verify-aws in a simulated account' -tags integration ./tests/verifyaws
}
