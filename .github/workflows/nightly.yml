# Runs all seven jobs, a stress test that looks for rare failures, and the tests against the LocalStack container.
# The runner's image also has Chrome and conda, and .ci/run installs PgBouncer.
name: nightly

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        job: [lint, test, docs, servers, faults, ecosystem, release]
        go: ["1.26"]
        include:
          - {job: test, go: stable} # ecosystem/laptop also uses the latest Go.
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # Some jobs clone this checkout.
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: ${{ matrix.go }}
          check-latest: true
          # Each job compiles different packages, so the last path gives each job its own cache key.
          cache-dependency-path: |
            **/go.sum
            tests/tools/versions.env
            .ci/jobs/${{ matrix.job }}/*.sh
      - uses: actions/setup-python@a309ff8b426b58ec0e2a45f0f869d46889d02405 # v6.2.0
        with:
          python-version: "3.11" # The lock files in tests/tools/python are generated with this version.
      - run: bash .ci/run ${{ matrix.job }}

  # Ten machines each run the end-to-end tests 15 times, which almost always catches a bug that fails one run in thirty.
  repeat:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        machine: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.26"
          check-latest: true
          cache-dependency-path: "**/go.sum"
      - run: make stress PKG=./tests/e2e COUNT=15
        env:
          GOFLAGS: -tags=long # Reconcilers run as often as in production.

  # LocalStack's container, configured as in localstack/localtest/README.md. The runner waits for the image's own health
  # check.
  localstack:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    services:
      localstack:
        image: localstack/localstack:4.14.0
        ports: ["127.0.0.1:4566:4566"]
        env:
          SQS_ENDPOINT_STRATEGY: path
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.26"
          check-latest: true
          cache-dependency-path: |
            **/go.sum
            .ci/emulator.sh
      - run: make verify-emulator SERVER=localstack ENDPOINT=http://127.0.0.1:4566
