# Runs the setup program, the worker, the commands in localstack/README.md and the tests in docs/testing.md.
# They use the fixed ports shown in the documentation.
# shellcheck shell=bash

LOCAL_ENDPOINT=http://127.0.0.1:4566
LOCAL_QUEUE=$LOCAL_ENDPOINT/000000000000/claimonce-refunds

ecosystem_localstack() {
  local kind
  if check 'localstack/README.md: start the pure Go server' start_local; then
    check 'localstack/setup on the Go server' setup_local
    check 'examples/worker on the Go server: every operation took effect once' local_worker
  fi
  stop local
  check 'install ministack' need_venv ministack || return
  if check 'start ministack on 4566' start_ministack 4566; then
    check 'localstack/setup creates queue, dead-letter queue and table' setup_local
    check 'rerunning localstack/setup succeeds' setup_local
    check 'localstack/setup reports mismatched settings' setup_names_difference
    check 'make up runs the setup program and fails if setup fails' make_up
    check 'examples/worker over SQS and DynamoDB: every operation took effect once' same_requests first
    for kind in -sns -fifo '-fifo -sns'; do
      # shellcheck disable=SC2086 # word splitting is intended
      check "examples/worker $kind: every operation took effect once" local_worker $kind
    done
    check 'rerunning examples/worker with the same requests pays nothing' same_requests again
    check 'the provider was called once per operation over both runs' \
      cmp "$RUN_DIR/first.journal" "$RUN_DIR/again.journal"
    with_server localstack on_localstack
  fi
  stop ministack
  # The page's commands need both servers. Skip them if either fails to start, to avoid misleading failures.
  if check 'install check-jsonschema' need_venv check-jsonschema && check 'install Kafka' need_kafka &&
    check 'start Kafka on 9092 with the compose settings' start_composed_kafka &&
    check 'start a fresh ministack on 4566' start_ministack 4566; then
    run_page localstack/README.md
  fi
  stop ministack
  stop composed-kafka
}

# start_local runs the page's command from a prebuilt binary, because stopping go run would leave the server running.
start_local() {
  grep -qx '    go run ./localstack/setup -local -port 4566' localstack/README.md || return
  go build -o "$RUN_DIR/local" ./localstack/setup || return
  cd "$RUN_DIR" || return
  start_server local 4566 "$LOCAL_ENDPOINT/_localstack/health" ./local -local -port 4566 || return
  wait_ready local "file://$RUN_DIR/claimonce.env" # written when the queue and the table exist
}

setup_local() {
  AWS_ENDPOINT_URL=$LOCAL_ENDPOINT go run ./localstack/setup || return
  AWS_ENDPOINT_URL=$LOCAL_ENDPOINT go run ./localstack/setup -queue claimonce-refunds.fifo
}

setup_names_difference() {
  local output
  if output=$(AWS_ENDPOINT_URL=$LOCAL_ENDPOINT go run ./localstack/setup -max-receive-count 7 2>&1); then
    printf 'setup succeeded unexpectedly:\n%s\n' "$output"
    return 1
  fi
  printf '%s\n' "$output"
  grep -q 'maxReceiveCount' <<<"$output"
}

# The emulator is already running, so `true` stands in for Docker Compose. Nothing listens on port 1.
make_up() {
  make up COMPOSE=true | grep '^queue ' || return
  make up COMPOSE=true CLAIMONCE_EMULATOR_PORT=1 ARGS=kafka || return
  ! make up COMPOSE=true CLAIMONCE_EMULATOR_PORT=1
}

local_worker() { # FLAG...
  local queue=$LOCAL_QUEUE
  [ "${1:-}" != -fifo ] || queue+=.fifo
  AWS_ENDPOINT_URL=$LOCAL_ENDPOINT worker_pays_once -queue-url "$queue" -table claimonce "$@"
}

# Both runs use the same keys (-run) and provider journal (-journal), so the second run sees only duplicates.
same_requests() { # NAME
  local_worker -run ci -journal "$RUN_DIR/journal"
  cp "$RUN_DIR/journal" "$RUN_DIR/$1.journal"
}

on_localstack() { # URL
  check "examples/worker on LocalStack's SQS: every operation took effect once" worker_on_localstack "$1"
  AWS_ENDPOINT_URL_SQS=$1 go_test "the page's test on LocalStack's SQS" -tags long ./localstack/localtest
  CLAIMONCE_SQS_ENDPOINT=$1 go_test "the page's test on LocalStack's SNS" -tags integration ./localstack/localtest
  AWS_ENDPOINT_URL=$LOCAL_ENDPOINT go_test "the page's test on ministack" -tags long ./localstack/localtest
}

# The records are stored in ministack, because LocalStack would first have to download its DynamoDB server.
worker_on_localstack() { # URL
  local queue
  export AWS_ENDPOINT_URL=$LOCAL_ENDPOINT AWS_ENDPOINT_URL_SQS=$1
  queue=$(go run ./localstack/setup | sed -n 's/^queue .*, //p')
  worker_pays_once -queue-url "${queue:?setup printed no queue}" -table claimonce
}
