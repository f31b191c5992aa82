# Checks ops/deploy and the worker's metrics with Prometheus's promtool and with Terraform.
# shellcheck shell=bash

step_alerts() {
  local rules=ops/deploy/prometheus/claimonce
  terraform_checks
  check "install promtool $PROMETHEUS_VERSION" need_promtool || return
  check 'promtool accepts the rules' "$(promtool_path)" check rules --lint=all --lint-fatal "$rules.rules.yml"
  check 'each alert fires when it should, and only then' "$(promtool_path)" test rules "$rules.test.yml"
  check 'each way to be stuck pages in time, and ordinary life pages nobody' \
    go test -tags long -count=1 ./proof/stuck -args -promtool "$(promtool_path)"
  check "Prometheus can evaluate the dashboard's queries" dashboard_queries
  check 'promtool accepts the metrics of examples/production' worker_metrics
}

promtool_path() { printf '%s/promtool/%s/promtool' "$CACHE" "$PROMETHEUS_VERSION"; }

# Without service discovery, which is most of it, it builds in some three minutes of one processor.
need_promtool() {
  local path
  path=$(promtool_path)
  [ -x "$path" ] && return 0
  mkdir -p "${path%/*}" || return 1
  GOBIN=${path%/*} retry go install -tags remove_all_sd \
    "github.com/prometheus/prometheus/cmd/promtool@$PROMETHEUS_VERSION"
}

# Each query becomes a rule, since those promtool reads.
dashboard_queries() {
  python3 .ci/lib/dashboard.py ops/deploy/grafana/claimonce.json >"$RUN_DIR/dashboard.yml"
  "$(promtool_path)" check rules --lint=none "$RUN_DIR/dashboard.yml"
}

worker_metrics() {
  go test ./examples/production -count=1 -run TestWorker -args -metrics "$RUN_DIR/metrics.txt"
  "$(promtool_path)" check metrics <"$RUN_DIR/metrics.txt"
}
