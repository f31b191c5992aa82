#!/bin/sh
# Init hook, run inside the emulator once it responds. It creates queue and table with the program that `make up` builds.
# Where that program is missing or the image has no such hooks, run it by hand, as step 2 of README.md does.
set -eu

setup=${CLAIMONCE_SETUP:-/opt/claimonce/setup}
if [ ! -x "$setup" ]; then
  echo "claimonce: $setup is not there; run by hand: go run ./localstack/setup -endpoint http://127.0.0.1:4566"
  exit 0
fi

export AWS_ENDPOINT_URL="${AWS_ENDPOINT_URL:-http://127.0.0.1:4566}"
exec "$setup"
