# Runs the chaos test with the records and a ledger in a PostgreSQL server that crashes repeatedly.
# shellcheck shell=bash

faults_pgchaos() {
  check 'install PostgreSQL' need_postgres || return
  with_chaos_servers postgres_chaos_tests
}

postgres_chaos_tests() {
  local args=(-postgres -operations 1500 -duration 1m -trouble 1s)
  chaos_test 'chaos test on PostgreSQL with Lookup' "${args[@]}"
  chaos_test 'chaos test on PostgreSQL with Void' "${args[@]}" -provider voids
}
