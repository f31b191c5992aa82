# Checks that allocations and calls per message have not increased, and that the benchmarks count correctly.
# The only competing library that it builds is Watermill, which the handler in examples/kafkaloop/README.md needs.
# shellcheck shell=bash

release_bench() {
  check 'bench: go vet' in_bench go vet -tags long "${BENCH_PACKAGES[@]}"
  if check "install golangci-lint $GOLANGCI_LINT_VERSION" need_golangci; then
    check 'bench: golangci-lint' in_bench "$GOLANGCI" run -c ../../.golangci.yml "${BENCH_PACKAGES[@]}"
  fi
  go_test_module 'bench: go test' tests/bench "${BENCH_PACKAGES[@]}"
  check 'the cost per message has not increased' in_bench timeout 600 go run . check
  check 'install PostgreSQL' need_postgres
  check 'commands keep up with a large table and queue, and a comparison of a million lines fits into 500 MiB' large_table
  check 'a short soak test detects an injected leak' finds_a_leak
}

# make bench-table selects tests by name, and go test succeeds even if no name matches.
large_table() {
  local output=$RUN_DIR/bench-table.out
  make bench-table | tee "$output" || return
  grep '^--- PASS: TestCompareAndExportKeepUpWithALargeTable ' "$output" &&
    grep '^--- PASS: TestEveryInterfaceKeepsUpWithALargeInput ' "$output" &&
    grep '^--- PASS: TestPostgresKeepsUpWithALargeInput ' "$output" &&
    grep '^--- PASS: TestDeadLetterCommandsKeepUpWithALargeIncident ' "$output" &&
    grep '^--- PASS: TestScanKeepsUpWithALargeTable ' "$output" && grep '^BenchmarkCompareAMillion/' "$output"
}

# The full soak test (make soak) takes half an hour. This short run only proves that it works and can detect a leak.
finds_a_leak() {
  local said
  said=$(in_bench timeout 300 go run . soak -for 15s -plant 20000 2>&1) &&
    { printf 'the soak test missed the injected leak:\n%s\n' "$said" && return 1; }
  printf '%s\n' "$said"
  grep -q 'grows with the messages' <<<"$said"
}

BENCH_PACKAGES=(. ./byhand ./contest ./contenders/... ./crash ./guard ./pgbill ./report ./server ./soak ./task
  ./peers/watermillguide)

# -mod=mod lets Go update this module's go.mod when the root module's dependencies change.
in_bench() (cd tests/bench && GOWORK=off GOFLAGS="$GOFLAGS -mod=mod" "$@")
