# Checks that each example in the last commit still works when it is copied out of the repository.
# It uses the commands in examples/README.md. A copy that imports our internal packages fails to build.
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

# Only the shop is copied from examples/checkout, because the surrounding demo uses this repository's test kit.
# Users copy only one file from examples/worker, and a test in that directory already builds such a copy.
folders_to_copy() {
  git ls-tree -d --name-only HEAD:examples | grep -vxE 'checkout|internal|worker'
  printf '%s\n' checkout/shop payout/pay
}

copy_example() { # WORK FOLDER
  rm -rf "$1/mine"
  cd "$1/clone" || return
  # Unset CI so that tests that need a server can skip, as they would on a user's machine.
  env -u CI -u GOWORK EXAMPLE="$2" bash -euo pipefail "$1/block-01.sh"
  GOWORK=off go -C "$1/mine" vet -tags long,integration ./...
}
