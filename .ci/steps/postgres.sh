# The integration tests with "postgres" in their path. Each test binary starts its own server: see internal/pgtest.
# shellcheck shell=bash

step_postgres() {
  check 'install PostgreSQL' need_postgres || return
  tagged_run PostgreSQL integration '*postgres*'
}

need_postgres() {
  command -v initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' || apt_install postgresql
}
