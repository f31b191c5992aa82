# Lints the Go code, the shell scripts and the workflows, and checks formatting.
# shellcheck shell=bash

lint_code() {
  local all
  check 'shell scripts parse' scripts_parse
  if check "install actionlint $ACTIONLINT_VERSION" need_actionlint; then check 'actionlint' "$ACTIONLINT"; fi
  mapfile -t all < <(modules | sed 's|$|/...|') # the linter does not support the "work" pattern
  check "install golangci-lint $GOLANGCI_LINT_VERSION" need_golangci || return
  check 'the linter accepts .golangci.yml' "$GOLANGCI" config verify
  check 'golangci-lint' "$GOLANGCI" run "${all[@]}" # with both build tags
  check 'formatting' "$GOLANGCI" fmt --diff ./...   # walks the directory tree, so it covers every module
}

scripts_parse() {
  local file scripts=(.ci/run .ci/*.sh .ci/lib/*.sh .ci/jobs/*/*.sh tests/tools/kafka/*.sh tests/bench/peers/*/*.sh)
  for file in "${scripts[@]}"; do bash -n "$file"; done
  if command -v shellcheck >/dev/null; then shellcheck --severity=warning "${scripts[@]}"; fi
}
