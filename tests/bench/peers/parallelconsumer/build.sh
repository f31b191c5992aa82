#!/usr/bin/env bash
# Builds the JVM contender. Requires Java 17 or newer, and Maven to fetch the jars, which are verified against
# jars.sha256.
#
#   bash build.sh PROGRAM   writes a launcher script to PROGRAM, and the jars and classes to PROGRAM.d
#   bash build.sh lock      rewrites jars.sha256 after a change to pom.xml
set -euo pipefail

HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
LOCK=$HERE/jars.sha256

main() {
  local jars
  if [ "$1" = lock ]; then
    jars=$(mktemp -d)
    # shellcheck disable=SC2064 # expand the path now, not when the trap runs
    trap "rm -rf '$jars'" EXIT
    fetch "$jars"
    (LC_ALL=C && cd "$jars" && sha256sum -- *.jar) >"$LOCK" # The shell sorts the names, so it needs the locale.
    return
  fi
  fetch "$1.d"
  (cd "$1.d" && sha256sum --check --quiet "$LOCK")
  javac -proc:none -d "$1.d" -cp "$1.d/*" "$HERE/Contender.java"
  printf '#!/bin/sh\nexec java -cp "%s:%s/*" Contender "$@"\n' "$1.d" "$1.d" >"$1"
  chmod +x "$1"
}

fetch() { # FOLDER
  mvn --batch-mode --quiet --file "$HERE/pom.xml" dependency:copy-dependencies -Dstyle.color=never -DincludeScope=runtime -DoutputDirectory="$1"
}

main "$@"
