# Runs Go tests through gotestsum. Callers select tests by package, -short, and the "long" and "integration" tags.
# shellcheck shell=bash

# go_test TITLE ARGUMENT... runs go test with these arguments, and adds every test to the counts.
go_test() {
  local title=$1 events status=0
  shift
  [ -x "$GOTESTSUM" ] || check 'install gotestsum' need_gotestsum || return
  events=$(mktemp "$RUN_DIR/events.XXXXXX")
  "$GOTESTSUM" --format-icons text --format-hide-empty-pkg --hide-summary skipped --jsonfile "$events" \
    -- -timeout 30m "$@" || status=$?
  python3 "$ROOT/.ci/lib/tally.py" "$events" "$status" >"$events.counts"
  count "$title" "$events.counts"
}

# go_test_race enables the race detector, and reruns a package if the detector itself crashes. It skips vet, which the
# lint job runs.
go_test_race() { # TITLE ARGUMENT...
  go_test "$1" -race -vet=off -exec "python3 '$ROOT/.ci/lib/racecrash.py' '$RUN_DIR/notices'" "${@:2}"
}

# go_test_integration runs one package at a time, because the server slows down if several use it at once.
go_test_integration() { # TITLE ARGUMENT...
  go_test_race "$1" -tags integration -p 1 "${@:2}"
}

# go_test_in runs go_test in another directory. It avoids a subshell, which would discard the updated counts.
go_test_in() { # TITLE FOLDER ARGUMENT...
  cd "$2" || { fail "$1: there is no folder $2" && return 1; }
  go_test "$1" "${@:3}"
  cd "$ROOT" || exit 1
}

# go_test_module tests a module outside go.work. -mod=mod lets Go update its go.mod to match the root module's
# dependencies. It sets the "long" tag because only nightly jobs call it, and "nomsgpack" to omit a gin codec that is
# slow to build.
go_test_module() { # TITLE FOLDER PACKAGE...
  GOWORK=off go_test_in "$1" "$2" -mod=mod -tags long,nomsgpack "${@:3}"
}

# integration_packages PATHSPEC... prints the packages that have a matching file with the "integration" tag.
integration_packages() { packages_matching '^//go:build integration$' "$@"; }
