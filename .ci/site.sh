#!/usr/bin/env bash
# Installs the pinned generator, and runs it on docs/. Needs Go, Python and npm.
#
#   bash .ci/site.sh serve PORT     serves the site on 127.0.0.1, and reloads a page when you save it
#   bash .ci/site.sh build FOLDER   fails on a broken anchor, or a page that is not in the navigation
#
# SITE_URL is where the site will be published. REPO_URL is the repository to use for links to source files.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=/dev/null
. .ci/lib/retry.sh
# shellcheck source=/dev/null
. .ci/lib/tools.sh

need_venv zensical
need_npm site
exec "$(venv_path zensical)/bin/python" tests/tools/site/build.py \
  --mermaid "$(npm_path site)/node_modules/@mermaid-js/tiny" "$@"
