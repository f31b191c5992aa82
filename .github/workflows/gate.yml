# The checks that every change must pass. The runner's image has Java, Maven, Node, PostgreSQL and a C compiler.
name: gate

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        job: [lint, test, docs, servers]
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # Some jobs clone this checkout.
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.26"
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
