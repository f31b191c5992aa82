# Runs examples/checkout and examples/payout in real time with random faults.
# shellcheck shell=bash

# Each program checks its own results and reports failure through its exit status.
faults_examples() {
  check 'build both examples' go build -o "$RUN_DIR/" ./examples/checkout ./examples/payout || return
  check 'a worker that guesses the outcome is caught charging twice' checkout_catches
  check 'one charge for each of 1,000 payments, despite 1,000 kills' "$RUN_DIR/checkout" -json
  check '500 payouts with crashes, timeouts and declines' "$RUN_DIR/payout" -json -seed "$CLAIMONCE_SEED"
}

checkout_catches() {
  local report
  if report=$("$RUN_DIR/checkout" -json -payments 50 -guess); then return 1; fi
  grep '"double_charges":[1-9]' <<<"$report"
}
