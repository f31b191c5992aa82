# examples/checkout under random faults and SIGKILLs. The program's exit status is its verdict.
# shellcheck shell=bash

step_checkout() {
  local program=$RUN_DIR/checkout
  check 'build the checkout' go build -o "$program" ./examples/checkout || return
  check 'a worker that guesses is caught charging twice' checkout_catches "$program"
  check 'one charge for each of 1,000 payments, through 1,000 kills' "$program" -json
}

checkout_catches() { # PROGRAM
  local report
  if report=$("$1" -json -payments 50 -guess); then return 1; fi
  grep '"double_charges":[1-9]' <<<"$report"
}
