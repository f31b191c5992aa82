# Runs the PostgreSQL tests with lost commits, crashes, a standby and PgBouncer.
# shellcheck shell=bash

faults_postgres() {
  check 'install PgBouncer' need_pgbouncer || return
  postgres_tests
}

need_pgbouncer() { PATH=$PATH:/usr/sbin command -v pgbouncer || apt_install pgbouncer; }
