# Each example of the last commit works as a copy outside the repository.
# The commands are those of examples/README.md. Go rejects internal imports there.
# shellcheck shell=bash

release_copies() {
  local work folder
  work=$(mktemp -d "$RUN_DIR/copies.XXXXXX")
  check 'examples/README.md: commands are marked' python3 .ci/lib/blocks.py examples/README.md "$work" || return
  check 'fresh clone' git clone --quiet "$ROOT" "$work/clone" || return
  for folder in $(folders_to_copy); do
    check "examples/README.md has a row for $folder" grep -q "^|.*](${folder%%/*}/" examples/README.md
    check "a copy of examples/$folder passes vet and its tests" copy_example "$work" "$folder"
  done
}

# The demonstration around the shop uses this repository's test kit.
# Users copy only one file of examples/worker, and a test in that folder builds such a copy.
folders_to_copy() {
  git ls-tree -d --name-only HEAD:examples | grep -vxE 'checkout|internal|worker'
  printf '%s\n' checkout/shop payout/pay
}

copy_example() { # WORK FOLDER
  rm -rf "$1/mine"
  cd "$1/clone" || return
  # As for a user, a test that needs a server may skip.
  env -u CI -u GOWORK EXAMPLE="$2" bash -euo pipefail "$1/block-01.sh"
  GOWORK=off go -C "$1/mine" vet -tags long,integration ./...
}
