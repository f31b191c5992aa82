# stripe-go, go-retryablehttp, the AWS SDK, grpc-go and connect-go inside a step that no key protects.
# shellcheck shell=bash

step_clients() {
  # -mod=mod lets this module's go.mod follow the root's.
  GOWORK=off check "other people's clients pay once" go -C proof/clients test -mod=mod ./...
}
