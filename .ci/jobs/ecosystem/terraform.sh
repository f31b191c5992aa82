# Tests the Terraform module with the real AWS provider, and deploys it on ministack with IAM enforced.
# shellcheck shell=bash

ecosystem_terraform() {
  local -x PATH=$TERRAFORM_HOME/bin:$PATH CHECKPOINT_DISABLE=1 TF_CLI_ARGS_init="-plugin-dir='$TERRAFORM_HOME/plugins'"
  check "install Terraform $TERRAFORM_VERSION and the AWS provider $TERRAFORM_AWS_VERSION" need_terraform || return
  check 'the Terraform files are formatted' terraform fmt -check -diff -recursive ops/deploy/terraform tests/deploy
  check "the module's own tests pass" terraform_test
  terraform_deployment
}

# Work on a copy, because terraform init writes into the module's directory.
terraform_test() {
  cp -R ops/deploy/terraform "$RUN_DIR/module"
  terraform -chdir="$RUN_DIR/module" init -no-color
  terraform -chdir="$RUN_DIR/module" test -no-color
}

terraform_deployment() {
  local port certificate=$RUN_DIR/ministack-tls/server.crt
  check 'install ministack' need_venv ministack || return
  check 'build the CLI' go build -o "$RUN_DIR/claimonce" ./cmd/claimonce || return
  port=$(free_port)
  if CURL_CA_BUNDLE=$certificate check 'start ministack with IAM and TLS' start_ministack_with_iam "$port"; then
    CLAIMONCE_DEPLOY_ENDPOINT=https://127.0.0.1:$port CLAIMONCE_DEPLOY_LOG=$RUN_DIR/ministack.log \
      CLAIMONCE_DEPLOY_CLI=$RUN_DIR/claimonce AWS_CA_BUNDLE=$certificate \
      go_test 'apply, drift, each role under its policy, and destroy' -tags integration ./tests/deploy
    check 'ministack still listens only on 127.0.0.1' loopback_only ministack "$port"
  fi
  stop ministack
}

# Without TLS, claimonce would treat the server as an emulator and skip calls that it makes on AWS.
start_ministack_with_iam() { # PORT
  start_server ministack "$1" "https://127.0.0.1:$1/_localstack/health" \
    env "${MINISTACK_ENV[@]}" GATEWAY_PORT="$1" MINISTACK_HOST=127.0.0.1 AUTH=true USE_SSL=1 \
    SERVICES=sqs,dynamodb,sns,iam,sts,kms,lambda,logs,events,cloudwatch,monitoring \
    "$(venv_path ministack)/bin/python" tests/deploy/serve.py
}
