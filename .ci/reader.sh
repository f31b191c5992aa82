#!/usr/bin/env bash
# Simulates a reader who pastes a page's code blocks into a shell, one after another. Used by lib/page.sh.
# Arguments: the directory that lib/blocks.py wrote, and the file that receives this shell's output.
# For each block that succeeds, it creates a marker file with the suffix .ok.
set -euo pipefail

output=$2
parallel=()

# await FILE OFFSET waits until each line of FILE has appeared in the output after OFFSET. It ignores repeated spaces.
await() {
  local line deadline=$((SECONDS + 300))
  while IFS= read -r line; do
    until [[ $(tail -c "+$(($2 + 1))" "$output" | tr -s ' ') == *"$line"* ]]; do
      [ "$SECONDS" -lt "$deadline" ] || { printf 'timed out waiting for output: %s\n' "$line" && return 1; }
      sleep 0.1
    done
  done < <(tr -s ' ' <"$1")
}

# A failed block must not leave the page's servers running.
finish() {
  local pid
  for pid in "${parallel[@]}"; do wait "$pid" || true; done
  for pid in $(jobs -p); do kill -9 "$pid" 2>/dev/null || true; done
}
trap finish EXIT

for block in "$1"/*.sh; do
  if [ -e "$block.parallel" ]; then
    (bash -euo pipefail "$block" && : >"$block.ok") >"$block.log" 2>&1 &
    parallel+=("$!")
    continue
  fi
  printf '\n== %s\n' "${block##*/}"
  offset=$(wc -c <"$output")
  # shellcheck source=/dev/null
  . "$block"
  if [ -e "$block.want" ]; then await "$block.want" "$offset"; fi
  : >"$block.ok"
done

for pid in "${parallel[@]}"; do
  wait "$pid" || { cat "$1"/*.log && exit 1; }
done
