# Helpers for the modules in go.work. The "work" pattern matches all their packages, whereas ./... skips nested modules.
# shellcheck shell=bash

# These modules have heavy dependencies. They stay outside go.work, and are tested with GOWORK=off.
# shellcheck disable=SC2034 # lint/repo uses it
OUTSIDE_WORK=(examples/stripe tests/bench tests/clients tests/tools/lambda)

modules() { go list -m -f '{{.Dir}}'; }

# in_each_module COMMAND... runs the command in each module with go.work disabled, the way users build it.
in_each_module() {
  local folders folder
  folders=$(modules) || return
  while read -r folder; do
    (cd "$folder" && GOWORK=off "$@") || { printf 'failed in %s\n' "$folder" && return 1; }
  done <<<"$folders"
}

# packages_matching REGEXP PATHSPEC... prints the folders that have a matching file, as patterns for the go command.
packages_matching() { git grep -l --untracked -E "$1" -- "${@:2}" | sed 's|^|./|; s|/[^/]*$||' | sort -u; }
