# examples/payout in real time. The program's exit status is its verdict.
# shellcheck shell=bash

step_payout() {
  local program=$RUN_DIR/payout
  check 'build the payout example' go build -o "$program" ./examples/payout || return
  check '500 payouts with crashes, timeouts and declines' "$program" -json -seed "$CLAIMONCE_SEED"
}
