# Tests the web pages and the documentation site in Chromium (tests/tools/browser/*.test.mjs).
# shellcheck shell=bash

ecosystem_browser() {
  local tap=$RUN_DIR/browser.tap
  check 'install Chromium' need_chromium || return
  check 'install Playwright' npm_ci tests/tools/browser || return
  node --test --test-concurrency=1 --test-timeout=600000 \
    --test-reporter=spec --test-reporter-destination=stdout \
    --test-reporter=tap --test-reporter-destination="$tap" tests/tools/browser/*.test.mjs
  # Every test that did not pass counts as failed, including skipped tests.
  awk '/^# tests / { all = $3 } /^# pass / { ok = $3 } END { if (all) print ok, all - ok, 0 }' "$tap" >"$tap.counts"
  count 'pages in Chromium' "$tap.counts"
}

need_chromium() {
  [ -n "${CHROMIUM:-}" ] || command -v chromium chromium-browser google-chrome || apt_install chromium
}
