# The documentation site builds: no broken link or anchor, and every user page is in the navigation.
# shellcheck shell=bash

docs_site() {
  check 'install Zensical' need_venv zensical || return
  check 'the site builds' bash .ci/site.sh build "$RUN_DIR/site"
  check 'a broken link or an unlisted page fails the build' \
    "$(venv_path zensical)/bin/python" -B tests/tools/site/build_test.py
}
