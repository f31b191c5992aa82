# The producers in Python and in Node of docs/other-languages.md, with their official SDKs.
# shellcheck shell=bash

step_languages() {
  check 'install boto3' need_venv producers || return
  check "install AWS's SDK for Node" need_npm producers || return
  check 'build the command line' go build -o "$RUN_DIR/claimonce" ./cmd/claimonce || return
  check 'build the local server' go build -o "$RUN_DIR/setup" ./localstack/setup || return
  CLAIMONCE_PYTHON=$(venv_path producers)/bin/python CLAIMONCE_NODE_MODULES=$(npm_path producers)/node_modules \
    CLAIMONCE_COMMAND=$RUN_DIR/claimonce CLAIMONCE_SETUP=$RUN_DIR/setup \
    tagged_run 'each refund is paid once, and the advice works' kill proof/languages
}
