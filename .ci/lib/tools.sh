# Installs pinned tools. Each path includes the tool's version, so that a stale binary is never used after an upgrade.
# shellcheck shell=bash

CACHE="${XDG_CACHE_HOME:-$HOME/.cache}/claimonce"
# shellcheck source=/dev/null
. tests/tools/versions.env

# The path also includes the Go version, because a linter built with an older Go rejects modules that need a newer one.
go_tool_path() { printf '%s/%s/%s-%s/%s' "$CACHE" "$1" "$2" "$(go env GOVERSION)" "$1"; } # NAME VERSION

need_go_tool() { [ -x "$1" ] || GOBIN=${1%/*} retry go install "${@:2}"; } # PATH FLAG... PACKAGE@VERSION

ACTIONLINT=$(go_tool_path actionlint "$ACTIONLINT_VERSION")
GOLANGCI=$(go_tool_path golangci-lint "$GOLANGCI_LINT_VERSION")
GORELEASER=$(go_tool_path goreleaser "$GORELEASER_VERSION")
GOTESTSUM=$(go_tool_path gotestsum "$GOTESTSUM_VERSION")
GOVULNCHECK=$(go_tool_path govulncheck "$GOVULNCHECK_VERSION")
PROMTOOL=$(go_tool_path promtool "$PROMETHEUS_VERSION")

need_actionlint() { need_go_tool "$ACTIONLINT" "github.com/rhysd/actionlint/cmd/actionlint@$ACTIONLINT_VERSION"; }

need_golangci() {
  need_go_tool "$GOLANGCI" "github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$GOLANGCI_LINT_VERSION"
}

# GoReleaser takes about 15 CPU minutes to build, and may require a newer Go than the one that it builds the CLI with.
need_goreleaser() {
  GOTOOLCHAIN=auto need_go_tool "$GORELEASER" "github.com/goreleaser/goreleaser/v2@$GORELEASER_VERSION"
}

need_gotestsum() { need_go_tool "$GOTESTSUM" "gotest.tools/gotestsum@$GOTESTSUM_VERSION"; }

need_govulncheck() { need_go_tool "$GOVULNCHECK" "golang.org/x/vuln/cmd/govulncheck@$GOVULNCHECK_VERSION"; }

# Omit service discovery, which makes up most of promtool, to cut the build to about three CPU minutes.
need_promtool() {
  need_go_tool "$PROMTOOL" -tags remove_all_sd "github.com/prometheus/prometheus/cmd/promtool@$PROMETHEUS_VERSION"
}

TERRAFORM_HOME=$CACHE/terraform/$TERRAFORM_VERSION-aws-$TERRAFORM_AWS_VERSION

# Terraform and its AWS provider take too long to build, so they come from conda-forge. GitHub's runners have conda.
need_terraform() {
  local conda
  [ -e "$TERRAFORM_HOME/complete" ] && return 0
  if ! conda=$(command -v micromamba || command -v conda || command -v "${CONDA:-}/bin/conda"); then
    printf 'install micromamba or conda first: Terraform and its AWS provider come from conda-forge\n' >&2
    return 1
  fi
  rm -rf "$TERRAFORM_HOME" # Remove any partial installation left by an interrupted run.
  retry "$conda" create --quiet --yes --prefix "$TERRAFORM_HOME" --override-channels --channel conda-forge \
    "terraform==$TERRAFORM_VERSION" "terraform-provider-aws==$TERRAFORM_AWS_VERSION" || return 1
  touch "$TERRAFORM_HOME/complete"
}

have() {
  local name
  for name in "$@"; do
    command -v "$name" >/dev/null || { printf 'not on PATH: %s\n' "$name" && return 1; }
  done
}

# apt_install PACKAGE... installs Debian packages on a CI machine. It never modifies a developer's machine.
apt_install() {
  if [ "${CI:-}" != true ] || ! command -v apt-get >/dev/null; then
    printf 'install these first (Debian: apt-get install %s)\n' "$*" >&2
    return 1
  fi
  local apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq)
  [ "$(id -u)" = 0 ] || apt=(sudo -n "${apt[@]}")
  retry "${apt[@]}" update && retry "${apt[@]}" install --no-install-recommends "$@"
}

# npm_ci FOLDER installs the packages in FOLDER's lock file. Native code ships prebuilt, so install scripts are skipped.
npm_ci() { have node npm && retry npm ci --prefix "$1" --ignore-scripts --no-audit --no-fund --loglevel=error; }

# venv_path NAME prints the install directory for tests/tools/python/NAME.txt. The path depends on the contents of that
# lock file and on the Python version.
venv_path() {
  local digest
  digest=$({ cat "tests/tools/python/$1.txt" && python3 -V; } | sha256sum | cut -c 1-16)
  printf '%s/venv/%s-%s' "$CACHE" "$1" "$digest"
}

need_venv() {
  local path
  path=$(venv_path "$1")
  [ -e "$path/complete" ] && return 0
  rm -rf "$path" # Remove any partial installation left by an interrupted run.
  python3 -m venv "$path" || return 1
  retry "$path/bin/python" -m pip install --quiet --require-hashes -r "tests/tools/python/$1.txt" || return 1
  touch "$path/complete"
}

# npm_path NAME prints the install directory for tests/tools/NAME. The path depends on the contents of its lock file.
npm_path() {
  printf '%s/%s/%s' "$CACHE" "$1" "$(sha256sum "tests/tools/$1/package-lock.json" | cut -c 1-16)"
}

need_npm() {
  local path
  path=$(npm_path "$1")
  [ -e "$path/complete" ] && return 0
  mkdir -p "$path" || return 1
  cp "tests/tools/$1/package.json" "tests/tools/$1/package-lock.json" "$path/" || return 1
  npm_ci "$path" || return 1
  touch "$path/complete"
}
