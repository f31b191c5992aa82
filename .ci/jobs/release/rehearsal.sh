# Rehearses a release of the last commit, following RELEASING.md, without publishing anything.
# A simulated user then installs the release from a file-based module proxy.
# shellcheck shell=bash

# The path deliberately contains a capital letter, because Go escapes those in module caches and proxies.
TRIAL=github.com/Example/rehearsal
TRIAL_VERSION=v0.99.0
# These packages' tests pin the formats that are stored in users' tables and sent to their providers.
PINNED=(./store ./store/dynamo ./store/postgres ./internal/payloadhash ./tests/compat)

release_rehearsal() {
  local work
  work=$(mktemp -d "$RUN_DIR/release.XXXXXX")
  check 'download modules' in_each_module retry go mod download || return
  check 'fresh clone, with an empty origin' trial_clone "$work" || return
  check 'the script rejects a dirty tree, a bad module path and a bad version' in_trial "$work" release_rejects
  check 'a failed tag leaves the repository unchanged' in_trial "$work" release_is_whole_or_absent || return
  check 'the script tags a release, and pushes nothing' in_trial "$work" release_tags || return
  check 'the old path is gone, and no stored value depends on it' in_trial "$work" path_is_replaced
  check 'the printed command publishes four modules without replace' in_trial "$work" release_publishes || return
  check 'go get of the library, store/postgres and ops/telemetry builds a program' as_user "$work" user_builds
  check "the user gets none of our test servers and tools" as_user "$work" user_gets_no_tools
  check 'go install builds a CLI that reports its version' as_user "$work" user_installs
  check 'the repository is tidy and builds after the release' in_trial "$work" still_developable
  go_test_in 'stored formats and provider keys are unchanged' "$work/clone" -vet=off "${PINNED[@]}"
  check 'the workflow uses the same GoReleaser' grep -F "version: $GORELEASER_VERSION " .github/workflows/release.yml
  check "install GoReleaser $GORELEASER_VERSION" need_goreleaser || return
  check 'GoReleaser builds an archive' in_trial "$work" archive_builds || return
  check 'the archive has the licenses and notices of all the code in its binary' in_trial "$work" archive_has_licenses
}

trial_clone() { # WORK
  git init --quiet --bare "$1/origin" && git clone --quiet --no-tags "$ROOT" "$1/clone" &&
    git -C "$1/clone" switch --quiet --create rehearsal && git -C "$1/clone" remote set-url origin "$1/origin"
}

in_trial() { # WORK FUNCTION
  export GIT_{AUTHOR,COMMITTER}_{NAME=Rehearsal,EMAIL=rehearsal@example.com} GIT_CONFIG_GLOBAL=/dev/null
  cd "$1/clone" && "$2"
}

release_rejects() {
  touch forgotten
  expect_rejection 'uncommitted changes' "$TRIAL" "$TRIAL_VERSION"
  rm forgotten
  expect_rejection 'the module path must' "https://$TRIAL" "$TRIAL_VERSION"
  expect_rejection 'the version must' "$TRIAL" v2.0.0
}

# Make tagging fail by configuring a signing program that always returns an error.
release_is_whole_or_absent() {
  local before
  before=$(git show-ref)
  git config tag.gpgSign true && git config gpg.program false
  expect_rejection 'nothing was released' "$TRIAL" "$TRIAL_VERSION" || return
  git config --unset tag.gpgSign
  [ "$(git show-ref)" = "$before" ]
}

expect_rejection() { # MESSAGE ARGUMENT...
  local output
  if output=$(bash .ci/release.sh "${@:2}" 2>&1); then printf 'accepted: %s\n' "${*:2}" && return 1; fi
  grep -F "$1" <<<"$output"
}

release_tags() {
  bash .ci/release.sh "$TRIAL" "$TRIAL_VERSION" | tee ../printed || return
  [ -z "$(git ls-remote origin)$(git status --porcelain)" ] && expect_rejection 'exists' "$TRIAL" "$TRIAL_VERSION"
}

# Apart from imports, published code may use the module path only as the OpenTelemetry instrumentation scope.
path_is_replaced() {
  if git grep -nF "$OWN"; then return 1; fi
  diff <(echo ops/telemetry/config.go) <(git grep -F "$TRIAL" -- '*.go' ':!*_test.go' ':!examples' ':!tests' |
    grep -vE '^[^:]+:\s*(//|(import )?(\w+ )?"[^"]+"( //.*)?$)' | cut -d : -f 1)
}

# Populate the proxy directory from the pushed tags, as a public proxy would from GitHub.
release_publishes() {
  local work=${PWD%/*}
  bash -ec "$(grep '^  git push' ../printed)" || return
  (cd "$work" && GOWORK=off GOMODCACHE=$work/proxy GOFLAGS=-modcacherw GOPRIVATE=$TRIAL GONOPROXY=$TRIAL \
    GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$work/origin.insteadOf" GIT_CONFIG_VALUE_0=https://$TRIAL \
    go mod download "$TRIAL"{,/store/postgres,/ops/telemetry,/cmd/claimonce}"@$TRIAL_VERSION") || return
  ! grep -r --include '*.mod' '^replace' "$work/proxy/cache/download"
}

# The user can download from only two directories: our proxy, and the local module cache for third-party libraries.
as_user() { # WORK FUNCTION
  GOPROXY="file://$1/proxy/cache/download,file://$(go env GOMODCACHE)/cache/download"
  export GOPROXY GOMODCACHE=$1/modules GOFLAGS="$GOFLAGS -modcacherw" GOBIN=$1/bin GOWORK=off GOSUMDB=off
  unset GOPRIVATE GONOPROXY # If either is set, Go may look for a nested module only in the cached library.
  mkdir -p "$1/user" && cd "$1/user" && "$2"
}

user_builds() {
  cp ../clone/examples/quickstart/{main,mail}.go .
  printf 'package main\n' >imports.go
  printf 'import _ "%s"\n' "$TRIAL"/{adapters/kafka,store/postgres,ops/telemetry} >>imports.go
  go mod init example.com/user
  go get "$TRIAL"{,/store/postgres,/ops/telemetry}"@$TRIAL_VERSION"
  go get .
  go build -o worker .
}

# The library's own go.mod lists kfake, porcupine and go-cmp, so they are allowed in the module graph.
user_gets_no_tools() {
  local graph
  graph=$(go mod graph | cut -d ' ' -f 2 | sort -u)
  if grep -E "^$TRIAL/(cmd|examples|tests)|golangci|x/vuln|prometheus/prometheus|terraform|lambda|stripe|cobra" \
    <<<"$graph"; then return 1; fi
  if grep -E 'kfake|porcupine|go-cmp' go.mod; then return 1; fi
  without '.*/(kfake|porcupine|go-cmp|localstack|testkit)(/.*)?' .
}

user_installs() {
  go install "$TRIAL/cmd/claimonce@$TRIAL_VERSION"
  "$GOBIN/claimonce" --version | grep -F "$TRIAL_VERSION"
}

# A new package in the library proves that the nested modules use the checkout, not the release.
still_developable() {
  in_each_module tidy
  go build work
  mkdir fresh && printf 'package fresh\n' >fresh/fresh.go
  in_each_module go list "$TRIAL/fresh"
  rm -r fresh
  local folder
  for folder in examples/stripe tests/clients; do
    GOWORK=off go -C "$folder" list -deps ./... >/dev/null
  done
}

# Each platform takes minutes to compile, so build only one. Windows links a module that the others don't.
archive_builds() {
  sed 's/goos: \[.*/goos: [windows]/; s/goarch: \[.*/goarch: [amd64]/' .goreleaser.yaml >../goreleaser.yaml &&
    "$GORELEASER" release --snapshot --clean --config ../goreleaser.yaml &&
    python3 -m zipfile --extract dist/*.zip ../archive
}

# The list of modules comes from the binary itself, so this check does not depend on what go-licenses found.
archive_has_licenses() {
  local modules module files file
  cmp LICENSE ../archive/LICENSE
  cmp "$(go env GOROOT)/LICENSE" ../archive/licenses/go/LICENSE
  modules=$(go version -m ../archive/claimonce.exe | awk '$1 == "dep" { print $2 }' | grep -vF "$TRIAL")
  for module in $modules; do
    files=$(find "$(GOWORK=off go -C cmd/claimonce list -m -f '{{.Dir}}' "$module")" -maxdepth 1 -type f |
      grep -E '/(LICEN[CS]E|COPYING|NOTICE)[^/]*$')
    while read -r file; do
      # go-licenses names a directory after the packages in use, which may be below the module's root.
      [ -n "$(find "../archive/licenses/$module" -type f -exec cmp --silent "$file" {} \; -print)" ] ||
        { printf 'the archive lacks %s\n' "$file" && return 1; }
    done <<<"$files"
  done
}
