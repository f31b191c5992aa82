# The same integration tests against servers by other people still: dynalite is the strictest on validation and returns no
# item with a failed condition, moto has another SQS, LocalStack the one that most people test with.
# Against ministack, only the tests that the gate leaves out.
# shellcheck shell=bash

step_second() {
  local port
  if check 'install ministack' need_venv ministack; then
    port=$(free_port)
    if check 'start ministack' start_ministack "$port"; then
      ONLY=$SLOW integration_tests ministack "http://127.0.0.1:$port" "http://127.0.0.1:$port" adapters/sqs store/dynamo
    fi
    stop ministack
  fi
  if check 'install dynalite' need_dynalite; then
    port=$(free_port)
    if check 'start dynalite' start_dynalite "$port"; then
      integration_tests 'dynalite' '' "http://127.0.0.1:$port" store/dynamo ops/audit/dynamo
    fi
    stop dynalite
  fi
  if check 'install moto' need_venv moto; then
    port=$(free_port)
    if check 'start moto' start_moto "$port"; then
      integration_tests 'moto' "http://127.0.0.1:$port" "http://127.0.0.1:$port" store/dynamo store/s3blob ops/audit/dynamo adapters/sqs
    fi
    stop moto
  fi
  if check 'install LocalStack' need_venv localstack; then
    port=$(free_port)
    if check 'start LocalStack' start_localstack "$port"; then
      integration_tests 'LocalStack' "http://127.0.0.1:$port" '' adapters/sqs localstack/setup
    fi
    stop localstack
  fi
}
