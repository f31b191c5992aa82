# Checks that each module builds on its own, passes vet, and calls no code with a known vulnerability.
# shellcheck shell=bash

release_modules() {
  check 'each module builds without go.work' in_each_module go build ./...
  check 'go vet' go vet work
  check 'go vet, tag integration' go vet -tags integration work
  check 'go vet, tag long' go vet -tags long work
  scan_for_vulnerabilities
}

# Set GOVULNDB to use a mirror of the vulnerability database.
scan_for_vulnerabilities() {
  local database=${GOVULNDB:-https://vuln.go.dev}
  check 'install govulncheck' need_govulncheck || return
  if ! curl --silent --show-error --fail --location --max-time 20 --output /dev/null "$database/index/db.json"; then
    if [ "${GITHUB_ACTIONS:-}" = true ]; then # A passing run on GitHub must mean that the code was scanned.
      check "the vulnerability database $database can be reached" false
      return
    fi
    printf 'skip  govulncheck: nothing was scanned, because %s cannot be reached\n' "$database" |
      tee -a "$RUN_DIR/notices"
    SKIPPED=$((SKIPPED + 1))
    return
  fi
  check 'no known vulnerability is reachable' "$GOVULNCHECK" -db "$database" work
}
