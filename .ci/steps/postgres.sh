# The integration tests with "postgres" in their path. Each test binary starts its own server: see internal/pgtest.
# shellcheck shell=bash

step_postgres() {
  check 'install PostgreSQL' need_postgres || return
  tagged_run PostgreSQL integration '*postgres*'
}

need_postgres() {
  if command -v initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb'; then return; fi
  local apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq)
  [ "$(id -u)" = 0 ] || apt=(sudo -n "${apt[@]}")
  retry "${apt[@]}" update && retry "${apt[@]}" install --no-install-recommends postgresql
}
