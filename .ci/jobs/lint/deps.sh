# Checks that users compile only the dependencies they need, and can keep their own versions of other libraries.
# See "Modules" in docs/architecture.md.
# shellcheck shell=bash

OWN=github.com/claimonce/claimonce
AWS_SDK='github.com/aws/(aws-sdk-go-v2|smithy-go)'
FRANZ_GO='github.com/twmb/franz-go/pkg/(internal|kadm|kbin|kerr|kgo|kmsg|kversion|sasl)'
FRANZ_GO+='|github.com/(klauspost/compress|pierrec/lz4/v4)'
FAKE_KAFKA=github.com/twmb/franz-go/pkg/kfake

lint_deps() {
  check "adding a worker does not upgrade the user's other libraries" worker_keeps_versions
  # shellcheck disable=SC2046 # word splitting is intended
  check 'the core depends only on the standard library' only "$OWN" $(go list ./dedupe/... | grep -v /keys$) \
    ./queue ./consumer ./producer ./adapters/idemhttp/... ./ops/{admin,compare,console,audit} ./localstack/awstest
  check 'SQS and DynamoDB depend only on the AWS SDK' only "$AWS_SDK" \
    ./adapters/sqs ./adapters/onlambda ./ops/admin/sqsadmin ./store/dynamo ./store/s3blob ./ops/audit/dynamoaudit
  check 'Kafka depends only on franz-go' only "$FRANZ_GO" ./adapters/kafka
  check 'PostgreSQL depends only on pgx' only 'github.com/jackc|golang.org/x/(sync|text)' \
    ./store/postgres ./store/postgres/pgaudit
  check 'queue does not depend on dedupe' without "$OWN/dedupe" ./queue ./adapters/memqueue
  # shellcheck disable=SC2046 # word splitting is intended
  check 'admin and adapters, except Lambda, do not depend on consumer' without "$OWN/consumer" ./ops/admin/... \
    $(go list ./adapters/... | grep -v /onlambda$)
  # shellcheck disable=SC2046 # word splitting is intended
  check 'only tests, examples and the setup command depend on the fake Kafka' without '.*/kfake' \
    $(go list work | grep -vE "^$OWN/(examples/|localstack/setup\$)")
  check 'the test suites that users import do not depend on go-cmp' without '.*/go-cmp/.*' \
    ./store/storetest ./adapters/adaptertest ./consumer/consumertest ./localstack/localtest
  check 'consumertest does not depend on a driver or a test server' without \
    'github.com/(jackc|aws|twmb)/.*|.*/(awstest|testkit/.*)' ./consumer/consumertest
  check 'the CLI and a worker do not depend on a test server' without '.*/(awstest|kfake)' \
    ./cmd/claimonce ./examples/quickstart
  check "the README's first command needs no exporter" only "$AWS_SDK|$FRANZ_GO|$FAKE_KAFKA" ./examples/worker
  check "telemetry depends on neither OpenTelemetry's SDK nor a client" without \
    '(go.opentelemetry.io/otel/(sdk|exporters)|github.com/(prometheus|aws|twmb))(/.*)?' ./ops/telemetry
  # shellcheck disable=SC2046 # word splitting is intended
  check "only the CLI depends on the Lambda SDK" without 'github.com/aws/aws-sdk-go-v2/service/lambda.*' \
    $(go list work | grep -v "^$OWN/cmd/")
  check 'a program that does not use S3 omits its SDK' without 'github.com/aws/aws-sdk-go-v2/service/s3.*' \
    ./consumer ./adapters/sqs ./store/dynamo ./ops/audit/dynamoaudit
}

# Simulates a user who is on the oldest possible version of each library and adds a worker that uses SQS, Kafka and
# DynamoDB. The libraries are empty stubs, because version selection depends only on version numbers.
worker_keeps_versions() {
  local library libraries=(github.com/jackc/pgx/v5@v5.0.0 go.opentelemetry.io/otel@v0.0.1
    github.com/prometheus/client_golang@v0.0.1 github.com/spf13/cobra@v0.0.1)
  export GOWORK=off
  cd "$(mktemp -d "$RUN_DIR/user.XXXXXX")" || return
  cp "$ROOT"/examples/quickstart/{main,mail}.go "$ROOT/go.sum" .
  printf 'package main\nimport _ "%s"\n' "$OWN/adapters/kafka" >imports.go
  go mod init example.com/user
  go mod edit -replace "$OWN=$ROOT"
  for library in "${libraries[@]}"; do
    mkdir -p "${library%@*}"
    printf 'module %s\n' "${library%@*}" >"${library%@*}/go.mod"
    printf 'package library\n' >"${library%@*}/library.go"
    printf 'import _ "%s"\n' "${library%@*}" >>imports.go
    go mod edit -require "$library" -replace "${library%@*}=./${library%@*}"
  done
  retry go mod tidy
  diff <(printf '%s\n' "${libraries[@]}") <(go list -m -f '{{.Path}}@{{.Version}}' "${libraries[@]%@*}")
}

only() { # ALLOWED-PREFIXES PACKAGE...
  local compiled
  compiled=$(go list -deps -f '{{if not .Standard}}{{.ImportPath}}{{end}}' "${@:2}")
  ! grep -vE "^($OWN|$1)(/|\$)" <<<"$compiled"
}

without() { # FORBIDDEN-PACKAGES PACKAGE...
  local compiled
  compiled=$(go list -deps "${@:2}")
  ! grep -xE "$1" <<<"$compiled"
}
