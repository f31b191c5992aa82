# One module is a fair bargain only while users compile no more than they import (docs/adr).
# shellcheck shell=bash

step_deps() {
  check 'the core compiles from the standard library alone' only_from std \
    ./dedupe/... ./ops/operator ./ops/console ./queue ./consumer ./adapters/http ./localstack/awstest ./ops/audit
  check 'SQS and DynamoDB compile the AWS SDK and nothing else' only_from aws ./dedupe ./consumer ./adapters/sqs ./ops/operator/sqs ./store/dynamo ./store/s3blob ./ops/audit/dynamo
  check 'Kafka and DynamoDB compile franz-go with its compression, the AWS SDK and nothing else' only_from kafka ./consumer ./adapters/kafka ./store/dynamo
  check 'PostgreSQL compiles pgx and nothing else' only_from pgx ./consumer ./store/postgres ./store/postgres/audittrail
  check 'the client compiles cenkalti/backoff and nothing else' only_from backoff ./adapters/http/client
  check 'queue does not compile dedupe' without dedupe ./queue ./adapters/memory
  check 'operator does not compile consumer' without consumer ./ops/operator/...
  check 'adapters do not compile consumer' without consumer ./adapters/...
  check 'the Kafka for tests is compiled by tests and examples alone' without_kfake
  check 'the command line and a worker compile no test server' without_awstest ./cmd/claimonce ./examples/quickstart
  check 'the library of the command line is compiled by that alone' without_cobra
  check 'OpenTelemetry is compiled by who imports telemetry, and its SDK by examples alone' only_telemetry
  check 'a program without S3 does not compile it' without_s3 ./consumer ./adapters/sqs ./store/dynamo ./ops/audit/dynamo
}

only_telemetry() {
  local packages compiled
  mapfile -t packages < <(go list ./... | grep -vE '^github.com/claimonce/claimonce/(examples|telemetry)(/|$)')
  compiled=$(go list -deps "${packages[@]}")
  if grep -E '^go.opentelemetry.io/|^github.com/prometheus/' <<<"$compiled"; then return 1; fi
  ! go list -deps ./ops/telemetry | grep -E '^go.opentelemetry.io/otel/(sdk|exporters)(/|$)|^github.com/prometheus/|^github.com/(aws|twmb)/'
}

without() { # OWN_PACKAGE PACKAGE...
  local compiled
  compiled=$(go list -deps "${@:2}") || return 1
  ! grep -x "github.com/claimonce/claimonce/$1" <<<"$compiled"
}

without_s3() { # PACKAGE...
  ! go list -deps "$@" | grep '^github.com/aws/aws-sdk-go-v2/service/s3'
}

without_awstest() { # PACKAGE...
  local compiled
  compiled=$(go list -deps "$@")
  ! grep '/awstest$' <<<"$compiled"
}

without_kfake() {
  local packages compiled
  mapfile -t packages < <(go list ./... | grep -v '^github.com/claimonce/claimonce/examples/')
  compiled=$(go list -deps "${packages[@]}")
  ! grep '/kfake$' <<<"$compiled"
}

without_cobra() {
  local packages compiled
  mapfile -t packages < <(go list ./... | grep -v '^github.com/claimonce/claimonce/cmd/')
  compiled=$(go list -deps "${packages[@]}")
  ! grep '^github.com/spf13/' <<<"$compiled"
}

only_from() { # std|aws|kafka|pgx|backoff PACKAGE...
  local allow='^github.com/claimonce/claimonce(/|$)' found
  [ "$1" != pgx ] || allow="$allow|^github.com/jackc/|^golang.org/x/(sync|text)/"
  [ "$1" != backoff ] || allow="$allow|^github.com/cenkalti/backoff/"
  [[ $1 != aws && $1 != kafka ]] || allow="$allow|^github.com/aws/(aws-sdk-go-v2|smithy-go)(/|\$)"
  [ "$1" != kafka ] || allow="$allow|^github.com/twmb/franz-go/pkg/(kadm|kbin|kerr|kgo|kmsg|kversion|sasl)(/|\$)|^github.com/(klauspost/compress|pierrec/lz4/v4)(/|\$)"
  shift
  found=$(go list -deps -f '{{if not .Standard}}{{.ImportPath}}{{end}}' "$@")
  found=$(grep -vE "$allow" <<<"$found" | sed '/^$/d' || true)
  [ -z "$found" ] || { printf 'compiled as well:\n%s\n' "$found" && return 1; }
}
