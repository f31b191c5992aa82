# Checks the alerts and the dashboard in ops/deploy with promtool.
# shellcheck shell=bash

ecosystem_deploy() {
  local rules=ops/deploy/prometheus/claimonce
  check "install promtool $PROMETHEUS_VERSION" need_promtool || return
  check 'promtool accepts the rules' "$PROMTOOL" check rules --lint=all --lint-fatal "$rules.rules.yml"
  check 'each alert fires when it should, and only then' "$PROMTOOL" test rules ops/deploy/prometheus/*.test.yml
  go_test 'alerts fire in time for every kind of stall, and normal operation pages nobody' \
    -tags long ./tests/deploy/alerts -args -promtool "$PROMTOOL"
  check "Prometheus can evaluate the dashboard's queries" dashboard_queries
  check 'promtool accepts the metrics of examples/production' worker_metrics
}

# Convert each query to a recording rule, so that promtool can check it.
dashboard_queries() {
  python3 .ci/lib/dashboard.py ops/deploy/grafana/claimonce.json >"$RUN_DIR/dashboard.yml"
  "$PROMTOOL" check rules --lint=none "$RUN_DIR/dashboard.yml"
}

worker_metrics() {
  go test ./examples/production -args -metrics "$RUN_DIR/metrics.txt"
  "$PROMTOOL" check metrics <"$RUN_DIR/metrics.txt"
}
