# Runs the tests that only a build tag compiles. Each must run and pass: a skip is a failure.
# shellcheck shell=bash

# tagged_run TITLE TAG FOLDER... runs one package at a time, since a server that is asked by several answers late.
# The variables ONLY and EXCEPT may hold a regular expression for the names of the tests.
tagged_run() {
  local title=$1 tag=$2 wanted packages run
  shift
  wanted=$(mktemp "$RUN_DIR/wanted.XXXXXX")
  tagged_tests "$@" | grep -E " (${ONLY:-.*})\$" | grep -vE " (TestMain${EXCEPT:+|$EXCEPT})\$" >"$wanted"
  if [ ! -s "$wanted" ]; then
    fail "$title: no test with the tag $tag was found"
    return 1
  fi
  mapfile -t packages < <(cut -d ' ' -f 1 "$wanted" | sort -u)
  run=$(cut -d ' ' -f 2 "$wanted" | sort -u | paste -sd '|')
  tests "$title" --require "$wanted" -- \
    "${GO_TEST_RACE[@]}" -p 1 -timeout 20m -tags "$tag" -run "^($run)\$" "${packages[@]}"
}

# tagged_tests TAG FOLDER... prints "package Test" for each of them.
tagged_tests() {
  local file
  tagged_files "$@" | while read -r file; do
    sed -nE "s|^func (Test[A-Za-z0-9_]*)\(t \*testing\.T\).*|$(go list "./$(dirname "$file")") \1|p" "$file"
  done | sort -u
}

tagged_files() { git grep -l --untracked "^//go:build $1" -- "${@:2}" | grep '_test\.go$'; } # TAG FOLDER...

unset ONLY EXCEPT # the caller's environment selects nothing
