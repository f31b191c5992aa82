# Looks for known vulnerabilities in the code that the modules call. GOVULNDB names a mirror of the database.
# shellcheck shell=bash

step_govulncheck() {
  local database=${GOVULNDB:-https://vuln.go.dev} bin
  bin=$CACHE/govulncheck/$GOVULNCHECK_VERSION-$(go env GOVERSION)
  [ -x "$bin/govulncheck" ] || check 'install govulncheck' \
    retry env GOBIN="$bin" go install "golang.org/x/vuln/cmd/govulncheck@$GOVULNCHECK_VERSION" || return
  if ! curl --silent --show-error --fail --location --max-time 20 --output /dev/null "$database/index/db.json"; then
    if [ "${GITHUB_ACTIONS:-}" = true ]; then # A green run there must mean that the code was scanned.
      check "the vulnerability database $database can be reached" false
      return
    fi
    printf 'skip  govulncheck: nothing was scanned, because %s cannot be reached\n' "$database" |
      tee -a "$RUN_DIR/notices"
    SKIPPED=$((SKIPPED + 1))
    return
  fi
  check 'no known vulnerability is reachable' "$bin/govulncheck" -db "$database" work
}
