#!/usr/bin/env bash
# Downloads the broker's jars to the cache, verifies them against jars.sha256, and prints their directory.
#
#   bash tests/tools/kafka/install.sh        fetch what is missing
#   bash tests/tools/kafka/install.sh lock   fetch again and rewrite jars.sha256 after a change to pom.xml
set -euo pipefail

HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
LOCK=$HERE/jars.sha256
VERSION=$(sed -n 's|.*<kafka.version>\(.*\)</kafka.version>.*|\1|p' "$HERE/pom.xml")
JARS=${XDG_CACHE_HOME:-$HOME/.cache}/claimonce/kafka/$VERSION
# shellcheck source=.ci/lib/retry.sh
. "$HERE/../../../.ci/lib/retry.sh"

main() {
  if [ "${1:-}" != lock ] && complete "$JARS"; then
    printf '%s\n' "$JARS"
    return 0
  fi
  command -v mvn >/dev/null || { printf 'Maven (mvn) is needed once, to fetch the jars of Kafka %s\n' "$VERSION" >&2; return 1; }
  mkdir -p "${JARS%/*}"
  local fresh
  fresh=$(mktemp -d "$JARS.XXXXXX")
  # shellcheck disable=SC2064 # expand the path now, not when the trap runs
  trap "rm -rf '$fresh'" EXIT
  retry fetch "$fresh" >&2
  [ "${1:-}" != lock ] || sums "$fresh" >"$LOCK"
  if ! diff "$LOCK" <(sums "$fresh") >&2; then
    printf 'the jars do not match %s; if pom.xml changed, run: bash tests/tools/kafka/install.sh lock\n' "$LOCK" >&2
    return 1
  fi
  # If a concurrent run installed the jars first, keep them, because a broker may already be reading them.
  if [ "${1:-}" = lock ] || ! complete "$JARS"; then
    rm -rf "$JARS"
    mv "$fresh" "$JARS"
  fi
  printf '%s\n' "$JARS"
}

complete() { [ -d "$1" ] && (cd "$1" && sha256sum --check --status "$LOCK" 2>/dev/null); }

# The shell sorts the names, so the locale must be set before it expands the pattern.
sums() { (LC_ALL=C && cd "$1" && sha256sum -- *.jar); }

fetch() { # FOLDER
  # Without --update-snapshots, Maven caches a failed download for a day.
  mvn --batch-mode --quiet --update-snapshots --file "$HERE/pom.xml" dependency:copy-dependencies \
    -Dstyle.color=never -DincludeScope=runtime -DoutputDirectory="$1"
}

main "$@"
