# Checks proof/docs/aws-facts.md on awstest, which has no known difference, and on other people's servers, whose
# differences are in proof/verifyaws/known. awstest fills in where a server lacks SQS or DynamoDB.
# shellcheck shell=bash

step_awsfacts() {
  local port ours
  check 'verifyaws and awsserve build' \
    go build -o "$RUN_DIR/" ./proof/verifyaws ./localstack/awstest/internal/awsserve || return
  port=$(free_port)
  ours=http://127.0.0.1:$port
  if check 'start awstest' start_awstest "$port"; then
    aws_facts awstest "$ours" "$ours"
    with_server localstack facts_of_others "$ours"
  fi
  stop awstest
}

# LocalStack is checked in the background, because its check waits for a minute and hardly computes.
facts_of_others() { # AWSTEST LOCALSTACK
  aws_facts_hold localstack "$2" "$1" >"$RUN_DIR/beside" 2>&1 &
  local beside=$!
  with_server dynalite facts_of_dynalite "$1"
  with_server ministack facts_of_ministack
  with_server moto facts_of_moto
  wait "$beside"
  check 'what localstack does of proof/docs/aws-facts.md' ended "$?" "$RUN_DIR/beside"
  tail -n 1 "$RUN_DIR/localstack.facts"
}

facts_of_dynalite() { # AWSTEST DYNALITE
  aws_facts dynalite "$1" "$2"
  differential dynalite "$2" TestDynamoDBAnswersAsOthersDo
}

facts_of_ministack() { aws_facts ministack "$1" "$1"; }

facts_of_moto() {
  aws_facts moto "$1" "$1"
  differential moto "$1" AnswersAsOthersDo
}

start_awstest() { # PORT
  start_server awstest "$1" "http://127.0.0.1:$1/_localstack/health" "$RUN_DIR/awsserve" -addr "127.0.0.1:$1"
}

# differential sends the same random calls to awstest and to one server. The step integration does so with ministack.
# The seed stays fixed: the lists of known differences are checked against its calls.
differential() { # NAME URL TESTS
  CLAIMONCE_SEED='' CLAIMONCE_SQS_ENDPOINT=$2 CLAIMONCE_DYNAMO_ENDPOINT=$2 \
    tests "awstest against $1" -- go test -json -count=1 -timeout 3m -tags integration -run "$3" ./localstack/awstest
}

ended() { cat "$2" && return "$1"; } # STATUS OUTPUT

# aws_facts NAME SQS DYNAMO checks one server and prints the counts.
aws_facts() {
  check "what $1 does of proof/docs/aws-facts.md" aws_facts_hold "$@"
  tail -n 1 "$RUN_DIR/$1.facts"
}

aws_facts_hold() { # NAME SQS DYNAMO
  local known=proof/verifyaws/known/$1.txt rc=0
  [ "$1" != awstest ] || known=''
  AWS_ENDPOINT_URL_SQS=$2 AWS_ENDPOINT_URL_DYNAMODB=$3 \
    timeout 400 "$RUN_DIR/verifyaws" -yes -known "$known" >"$RUN_DIR/$1.facts" || rc=$?
  grep -vE '^A[0-9]+ +(holds|not checked|known difference)' "$RUN_DIR/$1.facts" || true
  return "$rc"
}
