# Builds the documentation site, and checks for broken links, broken anchors and pages missing from the navigation.
# shellcheck shell=bash

docs_site() {
  check 'install Zensical' need_venv zensical || return
  check 'the site builds' bash .ci/site.sh build "$RUN_DIR/site"
  check 'a broken link or an unlisted page fails the build' \
    "$(venv_path zensical)/bin/python" -B tests/tools/site/build_test.py
}
