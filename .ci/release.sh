#!/usr/bin/env bash
# Sets the module path, and commits and tags a release of all published modules. It pushes nothing. See RELEASING.md.
#
#   bash .ci/release.sh github.com/OWNER/REPOSITORY v0.1.0
#
# It works in a temporary clone, so your repository changes only after every module has passed.
set -euo pipefail

# The published modules, in dependency order.
PUBLISHED=(. store/postgres ops/telemetry cmd/claimonce)

die() { printf 'release: %s\n' "$1" >&2 && exit 1; }

tag_of() { if [ "$1" = . ]; then echo "$VERSION"; else echo "$1/$VERSION"; fi; } # FOLDER

path_of() { if [ "$1" = . ]; then echo "$MODULE"; else echo "$MODULE/$1"; fi; } # FOLDER

check_request() {
  [[ $MODULE =~ ^github\.com/[A-Za-z0-9-]+/[A-Za-z0-9._-]+$ && $MODULE != *.git ]] ||
    die "the module path must have the form github.com/OWNER/REPOSITORY, got $MODULE"
  # Versions from v2 onward would require a major version suffix in each module path.
  [[ $VERSION =~ ^v[01](\.(0|[1-9][0-9]*)){2}(-[0-9A-Za-z.]+)?$ ]] ||
    die "the version must be below v2, such as v0.1.0 or v1.0.0-rc.1, got $VERSION"
  [ -z "$(git status --porcelain)" ] || die 'the tree has uncommitted changes: commit or remove them'
  git symbolic-ref --quiet HEAD >/dev/null || die 'no branch is checked out: switch to the branch to release'
  grep -qxF '## [Unreleased]' CHANGELOG.md || die 'CHANGELOG.md needs the heading "## [Unreleased]"'
  local folder
  for folder in "${PUBLISHED[@]}"; do
    [ -z "$(git tag --list "$(tag_of "$folder")")" ] || die "the tag $(tag_of "$folder") exists: choose a new version"
  done
}

enter_clone() {
  local name value
  git clone --quiet --no-tags "$ROOT" "$WORK/clone"
  for name in user.name user.email; do
    if value=$(git config "$name"); then git -C "$WORK/clone" config "$name" "$value"; fi
  done
  cd "$WORK/clone"
  # Make Go fetch our modules from this clone, which yields the same checksums that it will later get from GitHub. Use a
  # temporary module cache, so that yours does not retain a version that you may still discard.
  GOPROXY="file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)"
  export GOPROXY GOMODCACHE=$WORK/modules GOFLAGS=-modcacherw GOWORK=off GONOPROXY=$MODULE GONOSUMDB=$MODULE
  export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$WORK/clone.insteadOf" GIT_CONFIG_VALUE_0=https://$MODULE
}

set_path() {
  local old
  old=$(go list -m)
  [ "$old" != "$MODULE" ] || return 0
  git grep -lzIF "$old" | OLD=$old NEW=$MODULE xargs -0 perl -pi -e 's/\Q$ENV{OLD}\E(?![\w-])/$ENV{NEW}/g'
  git diff --name-only -z -- '*.go' | xargs -0 "$(go env GOROOT)/bin/gofmt" -w
  git ls-files -z '*go.mod' | xargs -0 -n 1 go mod edit -fmt
  git commit --quiet --all --message "all: move the module to $MODULE"
}

# Unpublished modules get the new version too, or their go.mod would no longer be tidy.
set_version() {
  git ls-files -z '*go.mod' |
    OWN=$MODULE NEW=$VERSION xargs -0 perl -pi -e 's{^((?:require)?\s+\Q$ENV{OWN}\E(?:/\S+)?) v\S+}{$1 $ENV{NEW}}'
  if [[ $VERSION != *-* ]]; then # For a pre-release, the changelog entries stay under Unreleased.
    HEADING="## [${VERSION#v}] - $(date -u +%F)" perl -pi -e 's/^## \[Unreleased\]$/$&\n\n$ENV{HEADING}/' CHANGELOG.md
  fi
  git commit --quiet --all --message "all: prepare $VERSION"
}

# go install rejects a module with replace directives. Without them, go.sum needs the checksums of our own modules.
# A module's checksum excludes nested modules, so we can amend one commit for each module in turn without invalidating
# the earlier checksums.
drop_replacements() {
  local folder other
  git commit --quiet --allow-empty --message "all: release $VERSION"
  for folder in "${PUBLISHED[@]}"; do
    for other in "${PUBLISHED[@]}"; do go -C "$folder" mod edit -dropreplace "$(path_of "$other")"; done
    ! grep -q '^replace' "$folder/go.mod" || die "$folder/go.mod replaces another library: remove that line"
    go -C "$folder" mod tidy
    git commit --quiet --all --allow-empty --amend --no-edit
    git update-ref "refs/tags/$(tag_of "$folder")" HEAD
  done
}

# A published checksum cannot be corrected, so verify each one by fetching our modules again from the final commit.
verify_checksums() {
  local folder cached
  cached=$(perl -pe 's/[A-Z]/!\l$&/g' <<<"$MODULE")
  rm -r "$WORK/modules/"{cache/vcs,"cache/download/$cached","$cached@$VERSION","$cached"}
  for folder in "${PUBLISHED[@]}"; do git update-ref "refs/tags/$(tag_of "$folder")" HEAD; done
  for folder in "${PUBLISHED[@]}"; do go -C "$folder" mod tidy -diff; done
}

# take_over brings the release into the real repository and tags it. A follow-up commit restores the replace directives,
# so that each module builds against the checkout again.
take_over() {
  local folder released
  released=$(git rev-parse HEAD)
  git revert --no-commit HEAD
  git commit --quiet --message "all: continue development after $VERSION"
  cd "$ROOT"
  git fetch --quiet --no-tags "$WORK/clone" HEAD
  for folder in "${PUBLISHED[@]}"; do
    git tag --annotate --message "claimonce $VERSION" "$(tag_of "$folder")" "$released" || undo 'git tag failed'
  done
  git merge --quiet --ff-only FETCH_HEAD || undo 'the branch changed while the script was running'
}

# Deleting the tags is safe, because check_request verified that none of them existed before.
undo() { # REASON
  local folder
  for folder in "${PUBLISHED[@]}"; do git update-ref -d "refs/tags/$(tag_of "$folder")"; done
  die "$1, so nothing was released: fix the problem and run the script again"
}

# GitHub does not trigger workflows for a push of more than three tags, so the library's tag is pushed first, by itself.
print_next_steps() {
  local folder nested=''
  for folder in "${PUBLISHED[@]:1}"; do nested+=" $(tag_of "$folder")"; done
  printf 'Tagged %s %s. Nothing was pushed. If origin is https://%s, publish with:\n\n' "$MODULE" "$VERSION" "$MODULE"
  printf '  git push --atomic --no-follow-tags origin HEAD %s && git push --atomic origin%s\n\n' "$VERSION" "$nested"
  printf 'Or discard the release with:\n\n  git tag --delete %s%s && git reset --keep %s\n' "$VERSION" "$nested" "$BEFORE"
}

[ $# -eq 2 ] || die 'usage: bash .ci/release.sh github.com/OWNER/REPOSITORY VERSION'
MODULE=$1 VERSION=$2
ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
cd "$ROOT"
check_request
BEFORE=$(git rev-parse --short HEAD)
WORK=$(mktemp -d "${TMPDIR:-/tmp}/claimonce-release.XXXXXX")
trap 'rm -rf "$WORK"' EXIT
enter_clone
set_path
set_version
drop_replacements
verify_checksums
take_over
print_next_steps
