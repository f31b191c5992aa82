# Runs the README's first two commands with the latest Go and a developer's AWS settings.
# The commands must contact only the servers that they start.
# shellcheck shell=bash

ecosystem_laptop() {
  local work port
  work=$(mktemp -d "$RUN_DIR/laptop.XXXXXX")
  port=$(free_port)
  mkdir -p "$work/home/.aws" "$work/empty"
  [ "$(id -u)" != 0 ] || printf 'ecosystem/laptop ran as root, unlike a developer\n' >>"$RUN_DIR/notices"
  check 'README.md: commands are marked' python3 .ci/lib/blocks.py README.md "$work" || return
  check 'fresh clone' git clone --quiet "$ROOT" "$work/my clone" || return
  check 'download the newest Go and the modules' download_newest_go "$work" || return
  cat "$work/goroot"
  # Python's file server stands in for the proxy: it logs each request but does not forward it.
  if check 'start the proxy' start_server proxy "$port" "http://127.0.0.1:$port/" \
    python3 -m http.server --bind 127.0.0.1 --directory "$work/empty" "$port"; then
    laptop_env "$work" "http://127.0.0.1:$port"
    check 'go run ./examples/worker' run_on_laptop "$work" block-01.sh 'go run ./examples/worker'
    check 'go test -short work' run_on_laptop "$work" block-02.sh 'go test -short work'
    printf 'go test work\n' >"$work/all-tests.sh" # The slow tests must ignore these settings too.
    check 'go test work' run_on_laptop "$work" all-tests.sh 'go test work'
    check 'no command contacted an external server' proxy_saw_nothing
  fi
  stop proxy
}

# Go keeps the toolchain in its module cache. All downloads happen here, so that the proxy sees none of them.
download_newest_go() { # WORK
  local newest
  cd "$1/empty" || return
  newest=$(retry go list -m -f '{{.Version}}' toolchain@latest) || return
  GOTOOLCHAIN=$newest retry go env GOROOT >"$1/goroot" || return
  GOTOOLCHAIN=$newest retry go -C "$1/my clone" list -deps -test work >/dev/null
}

# laptop_env sets READER_ENV. The SDK rejects a local endpoint under use_fips_endpoint, so a test that reads this
# profile fails. Go uses no proxy for 127.0.0.1, so the tests still reach their own servers.
laptop_env() { # WORK PROXY
  printf '%s\n' '[profile work]' 'region = eu-central-1' 'use_fips_endpoint = true' 'max_attempts = 1' \
    'aws_access_key_id = made-up' 'aws_secret_access_key = made-up' >"$1/home/.aws/config"
  reader_env "$1" PATH="$(cat "$1/goroot")/bin:$PATH" GOTOOLCHAIN=local \
    AWS_PROFILE=work AWS_REGION=eu-central-1 AWS_ENDPOINT_URL=http://127.0.0.1:1 AWS_ENDPOINT_URL_DYNAMODB="$2" \
    HTTP_PROXY="$2" HTTPS_PROXY="$2" http_proxy="$2" https_proxy="$2" NO_PROXY= no_proxy=
}

run_on_laptop() { # WORK BLOCK COMMAND
  diff "$1/$2" <(printf '%s\n' "$3")
  cd "$1/my clone" || return
  # Filter out the packages that pass, so that the failures appear at the end of the output.
  env -i "${READER_ENV[@]}" timeout 3600 bash "$1/$2" 2>&1 | sed -E '/^(ok|\?) /d'
}

# The only request allowed in the log is the proxy's own readiness check.
proxy_saw_nothing() { ! grep -vF -e '"GET / HTTP/1.1" 200' -e 'Serving HTTP on' "$RUN_DIR/proxy.log"; }
