# Linters and formatters, from one pinned binary.
# shellcheck shell=bash

step_lint() {
  check "install golangci-lint $GOLANGCI_LINT_VERSION" need_golangci || return
  check 'the linter accepts .golangci.yml' "$(golangci_path)" config verify
  check 'golangci-lint' "$(golangci_path)" run ./... # with all tags of .golangci.yml
  # shellcheck disable=SC2046 # one word for each package
  check 'golangci-lint, what the tags leave out' "$(golangci_path)" run --build-tags integration $(packages_with_tags)
  check 'formatting' "$(golangci_path)" fmt --diff ./...
}

# packages_with_tags are those that the other tags of .golangci.yml change: all others are the same without them.
packages_with_tags() { git grep --untracked -lE '^//go:build.*(kill|long|proof)' -- '*.go' | xargs -n 1 dirname | sort -u | sed 's|^|./|'; }
