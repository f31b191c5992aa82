# Builds the documentation site, and checks its anchors and navigation. lint/repo checks the links in the Markdown.
# shellcheck shell=bash

docs_site() {
  check 'install Zensical' need_venv zensical || return
  check 'the site builds' bash .ci/site.sh build "$RUN_DIR/site"
  check 'a broken anchor or an unlisted page fails the build' \
    "$(venv_path zensical)/bin/python" -B tests/tools/site/build_test.py
}
