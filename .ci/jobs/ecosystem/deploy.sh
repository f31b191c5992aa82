# The alerts, the dashboard and the module of ops/deploy, with promtool and Terraform.
# shellcheck shell=bash

ecosystem_deploy() {
  local rules=ops/deploy/prometheus/claimonce
  terraform_checks
  check "install promtool $PROMETHEUS_VERSION" need_promtool || return
  check 'promtool accepts the rules' "$PROMTOOL" check rules --lint=all --lint-fatal "$rules.rules.yml"
  check 'each alert fires when it should, and only then' "$PROMTOOL" test rules "$rules.test.yml"
  go_test 'each way to be stuck pages in time, and ordinary life pages nobody' \
    -tags long ./proof/stuck -args -promtool "$PROMTOOL"
  check "Prometheus can evaluate the dashboard's queries" dashboard_queries
  check 'promtool accepts the metrics of examples/production' worker_metrics
}

# Each query becomes a rule, since those promtool reads.
dashboard_queries() {
  python3 .ci/lib/dashboard.py ops/deploy/grafana/claimonce.json >"$RUN_DIR/dashboard.yml"
  "$PROMTOOL" check rules --lint=none "$RUN_DIR/dashboard.yml"
}

worker_metrics() {
  go test ./examples/production -args -metrics "$RUN_DIR/metrics.txt"
  "$PROMTOOL" check metrics <"$RUN_DIR/metrics.txt"
}

# Terraform plans and applies our module, with every resource mocked.
# It is not installed for this check: no package has it, and building it takes too long.
terraform_checks() {
  if ! command -v terraform >/dev/null; then
    printf 'skip  ops/deploy/terraform: terraform is not installed\n'
    SKIPPED=$((SKIPPED + 1))
    return
  fi
  check 'ops/deploy/terraform is formatted' terraform fmt -check -diff -recursive ops/deploy/terraform
  check "build what stands in for Terraform's AWS provider" terraform_provider || return
  check 'Terraform accepts ops/deploy/terraform, and its tests pass' terraform_test
}

terraform_provider() (
  cd proof/tools/terraform || return
  export GOWORK=off
  retry go mod download
  go vet ./...
  go build -o "$RUN_DIR/provider/terraform-provider-aws" .
)

terraform_test() {
  printf 'provider_installation {\n  dev_overrides {\n    "hashicorp/aws" = "%s"\n  }\n}\n' \
    "$RUN_DIR/provider" >"$RUN_DIR/terraform.rc"
  TF_CLI_CONFIG_FILE="$RUN_DIR/terraform.rc" CHECKPOINT_DISABLE=1 terraform -chdir=ops/deploy/terraform test -no-color
}
