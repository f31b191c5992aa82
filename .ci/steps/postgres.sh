# The integration tests with "postgres" in their path. Each test binary starts its own server with pgtest.
# shellcheck shell=bash

# These tests wait in real time, reconnect a thousand times, or need PgBouncer or a standby: they are the second tier.
PG_FAULTS='TestStoreKeepsTheContractWhenCommitsAreLost|TestSilentConnectionDoesNotKeepTheRecordLocked'
PG_FAULTS+='|TestPostgresRedrivesByTheRecord|Test.*ServerCrashes|Test.*PgBouncer|Test.*Standby.*'
PG_FAULTS+='|TestWaitForAConnectionEnds'

step_postgres() {
  check 'install PostgreSQL' need_postgres || return
  EXCEPT=$PG_FAULTS tagged_run PostgreSQL integration '*postgres*'
}

step_pgfaults() {
  check 'install PostgreSQL' need_postgres || return
  check 'install PgBouncer' need_pgbouncer || return
  ONLY=$PG_FAULTS tagged_run 'PostgreSQL with faults and behind PgBouncer' integration '*postgres*'
}

need_postgres() {
  command -v initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' || apt_install postgresql
}

need_pgbouncer() { PATH=$PATH:/usr/sbin command -v pgbouncer || apt_install pgbouncer; }
