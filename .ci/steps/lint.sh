# Linters and formatters, from one pinned binary.
# shellcheck shell=bash

step_lint() {
  local all tagged
  mapfile -t all < <(modules | sed 's|$|/...|') # the linter does not know the pattern "work"
  # The step bench lints its own module.
  mapfile -t tagged < <(packages_matching '^//go:build.*(kill|long|proof)' '*.go' | grep -v '^./proof/bench/')
  check "install golangci-lint $GOLANGCI_LINT_VERSION" need_golangci || return
  check 'the linter accepts .golangci.yml' "$(golangci_path)" config verify
  check 'golangci-lint' "$(golangci_path)" run "${all[@]}" # with all tags of .golangci.yml
  check 'golangci-lint, what the tags leave out' "$(golangci_path)" run --build-tags integration "${tagged[@]}"
  check 'formatting' "$(golangci_path)" fmt --diff ./... # walks the folders, so it reaches every module
}
