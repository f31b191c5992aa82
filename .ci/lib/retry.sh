# Retries downloads, because package registries fail intermittently.
# shellcheck shell=bash

# retry COMMAND... runs COMMAND up to five times, waiting 2, 4, 8 and 16 seconds between attempts.
retry() {
  local try=1 wait=2
  until "$@"; do
    if [ "$try" -ge 5 ]; then
      printf 'giving up after %d attempts: %s\n' "$try" "$*" >&2
      return 1
    fi
    printf 'attempt %d of 5 failed, retrying in %d s: %s\n' "$try" "$wait" "$*" >&2
    sleep "$wait"
    try=$((try + 1))
    wait=$((wait * 2))
  done
}
