# The integration tests with "postgres" in their path. Each test binary starts its own server: see internal/pgtest.
# shellcheck shell=bash

# These tests wait for a timeout or reconnect a thousand times, so they run in the second tier.
PG_FAULTS='TestP1_StoreKeepsTheContractWhenCommitsAreLost|TestSilentConnectionDoesNotKeepTheRecordLocked'

step_postgres() {
  check 'install PostgreSQL' need_postgres || return
  EXCEPT=$PG_FAULTS tagged_run PostgreSQL integration '*postgres*'
}

step_pgfaults() {
  check 'install PostgreSQL' need_postgres || return
  ONLY=$PG_FAULTS tagged_run 'PostgreSQL on broken connections' integration store/postgres
}

need_postgres() {
  command -v initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' || apt_install postgresql
}
