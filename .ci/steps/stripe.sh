# examples/stripe against a mock of Stripe that keeps state.
# shellcheck shell=bash

step_stripe() { with_server stripe stripe_tests; }

stripe_tests() { # URL
  # -mod=mod lets this module's go.mod follow the root's.
  CLAIMONCE_STRIPE_ENDPOINT=$1 GOWORK=off \
    check 'each refund is made once, with lost requests and answers' go -C examples/stripe test -mod=mod ./...
}

# The package's own command listens on all addresses. Its API has no page that answers without a key.
start_stripe() { # PORT
  start_server stripe "$1" "http://sk_test_mock:@127.0.0.1:$1/v1/charges" \
    node -e 'require(process.argv[1]).createExpressApp().listen(Number(process.argv[2]), "127.0.0.1")' \
    "$(npm_path stripe)/node_modules/stripe-stateful-mock" "$1"
}
