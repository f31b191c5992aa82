# Runs the README's commands, including go test -short work, in a fresh clone of the last commit.
# shellcheck shell=bash

docs_readme() {
  if ! check 'README.md exists' test -s README.md; then return; fi
  if [ -n "$(git status --porcelain)" ]; then
    printf 'docs/readme tested the last commit, without your uncommitted changes\n' >>"$RUN_DIR/notices"
  fi
  check 'everything compiles' go build work # Warm the build cache, so that the page's commands do not time out.
  # All three pages share one shell, so that the README's tests run while the pages wait for output.
  run_page 'README.md examples/quickstart/README.md docs/console.md'
  check 'examples/worker: every operation took effect once' worker_pays_once
  check 'examples/oncall: the statement reveals the duplicate payment' statement_shows_second_payment
}

statement_shows_second_payment() {
  timeout 300 go run ./examples/oncall -statement >"$RUN_DIR/statement.out" <<'END'
claimonce compare -o refund --step pay-back --paid Type=refund --ignore Type=fee statement.csv ||
  echo "exit $?"
END
  cat "$RUN_DIR/statement.out"
  grep -qE '^duplicate +- +refund +order-123 +pay-back' "$RUN_DIR/statement.out" &&
    grep -q 'as recorded: 39 steps' "$RUN_DIR/statement.out" && grep -qx 'exit 5' "$RUN_DIR/statement.out"
}

# timeout signals the whole process group, so it also stops the program that go run started.
worker_pays_once() { # FLAG...
  timeout 300 go run ./examples/worker -json "$@" | tee "$RUN_DIR/worker.out"
  python3 .ci/lib/worker.py "$RUN_DIR/worker.out"
}
