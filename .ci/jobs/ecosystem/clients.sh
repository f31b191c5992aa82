# Tests compatibility with third-party routers and clients, a Stripe mock, and producers in Python and Node.
# shellcheck shell=bash

ecosystem_clients() {
  check 'install PostgreSQL' need_postgres
  go_test_module 'third-party routers, retrying clients, Kafka clients, GORM and Avro' tests/clients ./...
  with_server stripe stripe_tests
  producer_tests
}

# producer_tests runs the producers from docs/messages.md with the official AWS SDKs.
producer_tests() {
  check 'install boto3' need_venv producers || return
  check "install AWS's SDK for Node" need_npm producers || return
  check 'build the CLI' go build -o "$RUN_DIR/claimonce" ./cmd/claimonce || return
  check 'build the local server' go build -o "$RUN_DIR/setup" ./localstack/setup || return
  CLAIMONCE_PYTHON=$(venv_path producers)/bin/python CLAIMONCE_NODE_MODULES=$(npm_path producers)/node_modules \
    CLAIMONCE_COMMAND=$RUN_DIR/claimonce CLAIMONCE_SETUP=$RUN_DIR/setup \
    go_test_integration 'producers in Python and Node' ./tests/compat/languages
}

stripe_tests() { # URL
  local -x CLAIMONCE_STRIPE_ENDPOINT=$1 STRIPE_TEST_KEY=sk_test_mock
  go_test_module 'examples/stripe, with lost responses and as a sandbox' examples/stripe ./... -args -sandbox
  check "Stripe's sandbox test does nothing without its flag" sandbox_test_prints 'SKIP: TestSandbox'
  STRIPE_TEST_KEY=sk_live_mock check "Stripe's sandbox test refuses a live key" \
    sandbox_test_prints 'nothing was sent' -sandbox
}

sandbox_test_prints() { # TEXT FLAG...
  local output
  output=$(GOWORK=off go -C examples/stripe test -mod=mod -v -run Sandbox "${@:2}" 2>&1) || true
  printf '%s\n' "$output"
  [[ $output == *"$1"* && $output != *'using the mock'* ]]
}

# Start the mock directly, because its own launcher listens on all interfaces. The health check URL includes an API key
# because every endpoint requires one.
start_stripe() { # PORT
  start_server stripe "$1" "http://sk_test_mock:@127.0.0.1:$1/v1/charges" \
    node -e 'require(process.argv[1]).createExpressApp().listen(Number(process.argv[2]), "127.0.0.1")' \
    "$(npm_path stripe)/node_modules/stripe-stateful-mock" "$1"
}
