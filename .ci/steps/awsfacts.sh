# The facts of proof/docs/aws-facts.md, checked by the program that a person runs on an account of AWS: on awstest, which has no known
# difference, and on servers by other people, whose differences are listed in proof/verifyaws/known. A server that is only one of
# SQS and DynamoDB has awstest beside it. While moto and dynalite run, random calls compare them with awstest.
# shellcheck shell=bash

step_awsfacts() {
  local port ours beside=''
  if ! check 'verifyaws builds' go build -o "$RUN_DIR/verifyaws" ./proof/verifyaws; then return; fi
  if ! check 'awsserve builds' go build -o "$RUN_DIR/awsserve" ./localstack/awstest/internal/awsserve; then return; fi
  ours=$(free_port)
  if ! check 'start awstest' start_awstest "$ours"; then return; fi
  aws_facts awstest "$ours" "$ours"
  if check 'install LocalStack' need_venv localstack; then
    port=$(free_port)
    if check 'start LocalStack' start_localstack "$port"; then
      # Beside the others: it takes a minute to be sure of what LocalStack never does, and next to no computing.
      aws_facts_hold localstack "$port" "$ours" >"$RUN_DIR/beside" 2>&1 &
      beside=$!
    fi
  fi
  if check 'install dynalite' need_dynalite; then
    port=$(free_port)
    if check 'start dynalite' start_dynalite "$port"; then
      aws_facts dynalite "$ours" "$port"
      differential dynalite "$port" TestDynamoDBAnswersAsOthersDo
    fi
    stop dynalite
  fi
  if check 'install ministack' need_venv ministack; then
    port=$(free_port)
    if check 'start ministack' start_ministack "$port"; then aws_facts ministack "$port" "$port"; fi
    stop ministack
  fi
  if check 'install moto' need_venv moto; then
    port=$(free_port)
    if check 'start moto' start_moto "$port"; then
      aws_facts moto "$port" "$port"
      differential moto "$port" AnswersAsOthersDo
    fi
    stop moto
  fi
  if [ -n "$beside" ]; then
    wait "$beside"
    check 'what localstack does of proof/docs/aws-facts.md' ended "$?" "$RUN_DIR/beside"
    tail -n 1 "$RUN_DIR/localstack.facts"
  fi
  stop localstack
  stop awstest
}

start_awstest() { # PORT
  start_server awstest "$1" "http://127.0.0.1:$1/_localstack/health" "$RUN_DIR/awsserve" -addr "127.0.0.1:$1"
}

# differential sends the same random calls to awstest and to one server. The step integration does so with ministack.
# The seed stays fixed: the lists of known differences are checked against its calls.
differential() { # NAME PORT TESTS
  CLAIMONCE_SEED='' CLAIMONCE_SQS_ENDPOINT="http://127.0.0.1:$2" CLAIMONCE_DYNAMO_ENDPOINT="http://127.0.0.1:$2" \
    tests "awstest against $1" -- go test -json -count=1 -timeout 3m -tags integration -run "$3" ./localstack/awstest
}

ended() { cat "$2" && return "$1"; } # STATUS OUTPUT

# aws_facts NAME PORT-OF-SQS PORT-OF-DYNAMODB checks one server and prints the counts.
aws_facts() {
  check "what $1 does of proof/docs/aws-facts.md" aws_facts_hold "$@"
  tail -n 1 "$RUN_DIR/$1.facts"
}

aws_facts_hold() { # NAME PORT-OF-SQS PORT-OF-DYNAMODB
  local known=proof/verifyaws/known/$1.txt rc=0
  [ "$1" != awstest ] || known=''
  AWS_ENDPOINT_URL_SQS="http://127.0.0.1:$2" AWS_ENDPOINT_URL_DYNAMODB="http://127.0.0.1:$3" \
    timeout 400 "$RUN_DIR/verifyaws" -yes -known "$known" >"$RUN_DIR/$1.facts" || rc=$?
  grep -vE '^A[0-9]+ +(holds|not checked|known difference)' "$RUN_DIR/$1.facts" || true
  return "$rc"
}
