# Tests the store, the outbox and the CLI on PostgreSQL.
# shellcheck shell=bash

servers_postgres() { postgres_tests -short; }

# Each test binary starts its own server using package pgtest.
postgres_tests() { # FLAG...
  check 'install PostgreSQL' need_postgres || return
  # shellcheck disable=SC2046 # word splitting is intended
  go_test_integration PostgreSQL "$@" $(postgres_packages)
}

postgres_packages() { integration_packages '*postgres*'; }

need_postgres() {
  command -v initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' || apt_install postgresql
}
