# Tests examples/lambda with crashes and timeouts, on AWS's runtime emulator and on ministack.
# shellcheck shell=bash

faults_lambda() {
  local -x CLAIMONCE_LAMBDA_RIE=$RUN_DIR/aws-lambda-rie CLAIMONCE_LAMBDA_EXAMPLE=$RUN_DIR/refunds
  GOWORK=off check "build AWS's emulator" retry go -C tests/tools/lambda build -o "$RUN_DIR/" tool || return
  check 'build the Lambda example' go build -o "$CLAIMONCE_LAMBDA_EXAMPLE" ./examples/lambda || return
  MORE_SERVICES=,lambda with_server ministack lambda_tests
}

# The tests spend most of their time waiting, so they all run in parallel.
lambda_tests() { # URL
  CLAIMONCE_LAMBDA_ENDPOINT=$1 go_test 'duplicates, declines, crashes and timeouts' \
    -parallel 8 -tags integration ./tests/chaos/lambda
}
