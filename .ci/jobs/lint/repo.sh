# Checks repository hygiene: modules, lock files, file sizes, links and the compose file.
# shellcheck shell=bash

lint_repo() {
  check 'only a crash of the race detector triggers a rerun' python3 .ci/lib/racecrash_test.py
  check 'a skipped test or an empty run counts as a failure' python3 -B .ci/lib/tally_test.py
  check 'lock files contain no registry URLs' locks_neutral
  check 'go.work lists every module' modules_listed
  check 'Dependabot watches every module' modules_watched
  check "the library's go.mod has no replace directives" test -z "$(grep '^replace' go.mod)"
  check 'every go.mod and go.sum is tidy' in_each_module tidy
  check 'downloaded modules match their checksums' go mod verify
  check 'no Go file has over 500 lines, excluding comments' short_files
  check 'each test that calls time.Sleep enters a synctest bubble' python3 .ci/lib/sleeps.py
  check 'tests that start processes have a build tag' processes_tagged
  check 'no build constraint hides a test from CI' known_constraints
  check 'no integration test requires the "long" tag' integration_is_not_long
  check '.ci/run and the workflows run every job' jobs_listed
  check 'relative links in Markdown are valid' python3 .ci/lib/links.py
  check 'nothing tells users to download the unregistered module path' no_download
  check 'the compose file starts the versions that CI runs' compose_versions
  check "only LocalStack's image gets its token" compose_token
  if check 'install check-jsonschema' need_venv check-jsonschema; then
    check 'localstack/docker-compose.yml follows the compose schema' compose_schema localstack/docker-compose.yml
    check 'localstack/with-token.yml follows the compose schema' compose_schema localstack/with-token.yml
    check 'the compose schema rejects broken files' compose_schema_rejects
  fi
}

# Every module must be listed in go.work or OUTSIDE_WORK. Otherwise no job would run its tests.
modules_listed() {
  diff <(git ls-files --cached --others --exclude-standard '*go.mod' | sort) \
    <({ modules && printf '%s\n' "${OUTSIDE_WORK[@]}"; } | sed "s|\$|/go.mod|; s|^$ROOT/||" | sort)
}

modules_watched() {
  diff <(git ls-files '*go.mod' | sed -E 's|/?go.mod$||' | sort) <(sed -n 's|^ *- /||p' .github/dependabot.yml | sort)
}

# A diff means that the module is not tidy. A failure without a diff is probably a download error, so it is retried.
tidy() {
  local diff try
  for try in 1 2 3; do
    if diff=$(go mod tidy -diff); then return 0; fi
    if [ -n "$diff" ] || [ "$try" = 3 ]; then break; fi
    sleep 5
  done
  printf '%s\n' "$diff"
  return 1
}

# Lock files must not contain registry URLs, or one generated behind a mirror would point everyone at that mirror.
locks_neutral() {
  if grep -nE '"resolved"|index-url|find-links|trusted-host|https?://[^" ]*\.(whl|tgz|tar\.gz)' \
    tests/tools/python/*.txt tests/tools/*/package-lock.json; then
    return 1
  fi
}

# Until the first release, anyone could register this GitHub address, so we must not tell users to download from it.
no_download() { ! git grep -nE '(go (get|install)|git clone) .*github\.com[/]claimonce'; }

# Comment lines are not counted, so that nobody shortens an explanation to pass this check.
short_files() {
  local long
  long=$(git grep -c -v '^[[:space:]]*//' -- '*.go' | awk -F : '$2 > 500')
  [ -z "$long" ] || { printf 'split these files by topic:\n%s\n' "$long" && return 1; }
}

# Benchmarks may start processes, since a plain go test does not run them.
processes_tagged() {
  local untagged
  untagged=$(git grep -l '"os/exec"' -- '*_test.go' ':!*bench_test.go' |
    xargs grep -LE '^//go:build (long|integration)$' || true)
  [ -z "$untagged" ] || { printf 'add //go:build long to:\n%s\n' "$untagged" && return 1; }
}

# The jobs select tests by the "long" and "integration" tags, so other build constraints could hide a test from CI.
# tests/flow may use !race, because test/flow and faults/exhaustive run it without the race detector.
known_constraints() {
  ! git grep --untracked '^//go:build' -- '*_test.go' |
    grep -vE -e '://go:build (long|integration|unix)$' -e '^tests/flow/\w+\.go://go:build long && !race$'
}

# Even the nightly jobs run most integration tests without the "long" tag, so one that calls SkipUnlessLong might never
# run. Use SkipIfShort instead.
integration_is_not_long() {
  ! git grep --untracked -l --all-match -e '^//go:build integration' -e SkipUnlessLong -- '*_test.go'
}

jobs_listed() {
  diff <(basename -a .ci/jobs/* | sort) <(printf '%s\n' "${GATE[@]}" "${NIGHTLY[@]}" | sort)
  tr -d , <.github/workflows/gate.yml | grep -F "job: [${GATE[*]}]"
  tr -d , <.github/workflows/nightly.yml | grep -F "job: [${GATE[*]} ${NIGHTLY[*]}]"
}
