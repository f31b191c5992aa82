# What is proved by trying everything up to a bound. Each part adds its lines to the table that is printed at the end.
# shellcheck shell=bash

# REPORT is in the names of tests that show a line of proof/docs/reports.md.
REPORT='(SQS|DDB|KAF|FPR|KEY|LIF|OPS|USR|SEC)[0-9][0-9]'

PROOF_TABLE=$RUN_DIR/proof.table

step_proof() {
  compute_proof # unless an earlier step has
  joined proof 'every interleaving of one operation; whole workers in storms'
  joined histories 'histories, hostile input'
  with_server ministack histories_on_ministack
  # shellcheck disable=SC2046 # one word for each package
  CLAIMONCE_PROOF_TABLE=$PROOF_TABLE tests 'all reports' -- \
    go test -json -count=1 -timeout 15m -tags long -run "^TestEveryReportHasItsTest\$|$REPORT" \
    ./proof/doctest $(packages_of_reports)
  CLAIMONCE_PROOF_TABLE=$PROOF_TABLE check 'fuzzing' bash .ci/fuzz.sh 2s
  printf '\n'
  cat "$PROOF_TABLE"
}

# compute_proof starts, once, what takes minutes of all processors and waits for nothing.
compute_proof() {
  [ ! -e "$PROOF_TABLE" ] || return 0
  : >"$PROOF_TABLE"
  CLAIMONCE_PROOF_TABLE=$PROOF_TABLE beside histories -- \
    go test -json -count=1 -timeout 60m -tags proof -run '^Test(Histories|Hostile)' ./store/dynamo ./proof/hostile
  CLAIMONCE_PROOF_TABLE=$PROOF_TABLE beside proof -- \
    go test -json -count=1 -timeout 60m -tags proof ./proof/modelcheck/... ./proof/simulation
}

histories_on_ministack() { # URL
  CLAIMONCE_PROOF_TABLE=$PROOF_TABLE CLAIMONCE_DYNAMO_ENDPOINT=$1 tests 'histories on ministack' -- \
    go test -json -count=1 -timeout 10m -tags 'integration proof' -run '^TestIntegrationHistories$' ./store/dynamo
}

# Where the steps `test` and `long` came before this one, they have run all of them.
packages_of_reports() {
  if [ "$(printf '%s\n' "${TIMES[@]}" | grep -cE '^(test|long) ')" -lt 2 ]; then
    packages_matching "^func Test[A-Za-z0-9_]*$REPORT" '*_test.go'
  fi
}
