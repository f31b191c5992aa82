#!/usr/bin/env bash
# Collects the license and notice files of the third-party code in the CLI, including Go's runtime and standard library.
# GoReleaser runs this script for each platform, because the dependencies differ between them.
#
#   bash .ci/licenses.sh linux amd64    writes dist/licenses/linux_amd64
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=/dev/null
. tests/tools/versions.env

[ $# -eq 2 ] || { printf 'usage: bash .ci/licenses.sh GOOS GOARCH\n' >&2 && exit 2; }
out=$PWD/dist/licenses/$1_$2

# Without GOROOT, a go-licenses built with -trimpath takes every package for the standard library and saves nothing.
GOROOT=$(go env GOROOT)
export GOROOT GOWORK=off

# -exec applies the platform to the packages that go-licenses loads, but not to go-licenses itself.
go -C cmd/claimonce run -exec "env CGO_ENABLED=0 GOOS=$1 GOARCH=$2" \
  "github.com/google/go-licenses/v2@$GO_LICENSES_VERSION" save . --ignore "$(go list -m)" --save_path "$out" --force

mkdir "$out/go" # This fails if go-licenses saved nothing.
cp "$GOROOT"/{LICENSE,PATENTS} "$out/go"
chmod -R u+w "$out" # Files from the module cache are read-only.
