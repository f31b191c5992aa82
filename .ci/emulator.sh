#!/usr/bin/env bash
# Runs the example worker and the store, source and localtest suites on an AWS emulator that is already running on this
# machine. No job of .ci/run calls this script, because those jobs must work without containers.
#
#   make verify-emulator SERVER=localstack ENDPOINT=http://127.0.0.1:4566
#
# The emulator must serve SQS, SNS, DynamoDB and S3. Use a disposable one, because some resources are left behind.
set -uo pipefail

ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$ROOT" || exit 1
for file in .ci/lib/*.sh .ci/jobs/*/*.sh; do
  # shellcheck source=/dev/null
  . "$file" || exit 1
done

# A cached test result says nothing about this server, and inherited flags must not filter out a suite.
GOFLAGS="$(go env GOFLAGS) -trimpath -count=1 -short=false -run= -skip="
export GOFLAGS

# The SQS tests choose a server's known differences by probing these paths. See serverName in adapters/sqs.
identifying_path() { # SERVER
  case $1 in
    localstack) printf /_localstack/info ;;
    ministack) printf /_ministack/health ;;
    *) return 1 ;;
  esac
}

# The resources get a new name each time, so that the worker never consumes messages from an existing queue.
worker_on_new_queue() { # URL
  local name=verify-$$-$RANDOM queue
  export AWS_ENDPOINT_URL=$1 AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=false
  queue=$(go run ./localstack/setup -queue "$name" -table "$name" | sed -n 's/^queue .*, //p')
  worker_pays_once -queue-url "${queue:?setup printed no queue}" -table "$name"
}

run_suites() { # SERVER URL
  local package packages=(./store/dynamo ./store/s3blob ./ops/audit/dynamoaudit ./adapters/sqs)
  for package in "${packages[@]}" ./localstack/localtest; do
    check "$package has integration tests" integration_packages "$package"
  done
  check 'download modules' retry go mod download
  # The worker runs first because LocalStack starts DynamoDB on first use, and the setup program waits for that.
  check "examples/worker on $1: every operation took effect once" worker_on_new_queue "$2"
  aws_tests "$1" "$2" "$2" "${packages[@]}"
  # Without AWS_ENDPOINT_URL, localtest would start its own servers and pass without calling the emulator.
  AWS_ENDPOINT_URL=$2 CLAIMONCE_SQS_ENDPOINT=$2 go_test "localtest on $1" -tags integration,long ./localstack/localtest
}

main() { # SERVER URL
  local server=$1 endpoint=${2%/} path
  if ! path=$(identifying_path "$server"); then
    printf 'SERVER is "%s"; set it to localstack or ministack\n' "$server" >&2
    return 2
  fi
  if ! [[ $endpoint =~ ^http://(127\.0\.0\.1|localhost):[0-9]+$ ]]; then
    printf 'ENDPOINT is "%s"; set it to http://127.0.0.1:PORT or http://localhost:PORT\n' "$endpoint" >&2
    return 2
  fi
  if check "$server responds at $endpoint" curl --silent --show-error --fail --max-time 30 "$endpoint$path"; then
    run_suites "$server" "$endpoint"
  fi
  summary
}

main "${1:-}" "${2:-}" </dev/null
