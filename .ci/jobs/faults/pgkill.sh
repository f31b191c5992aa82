# Runs the cases of faults/kill with the records and a ledger in PostgreSQL.
# shellcheck shell=bash

faults_pgkill() {
  check 'install PostgreSQL' need_postgres || return
  kill_points PostgreSQL '' -args -postgres
}
