# The AWS CLI commands and the CloudFormation template of docs/infrastructure.md, on ministack.
# shellcheck shell=bash

servers_table() {
  check 'the AWS CLI is there' have aws || return
  check 'build claimonce' go build -o "$RUN_DIR/bin/" ./cmd/claimonce || return
  MORE_SERVICES=,cloudformation with_server ministack published_tables
}

published_tables() { # URL
  local -x AWS_ENDPOINT_URL=$1 AWS_DEFAULT_REGION=$AWS_REGION AWS_PAGER=''
  local jobs='table claimonce: exists; would add index attention' payments='table claimonce: ok'
  check 'the command for jobs' table_from_commands jobs "$jobs"
  check 'the command for payments' table_from_commands payments "$payments"
  check 'the template for jobs' table_from_template jobs "$jobs"
  check 'the template for payments' table_from_template payments "$payments"
}

# table_block NAME prints the block that follows the page's comment <!-- ci: table NAME -->.
table_block() {
  awk -v mark="<!-- ci: table $1 -->" \
    '$0 == mark { found = 1 } found && /^```/ { if (inside++) exit; next } inside' docs/infrastructure.md
}

table_from_commands() { # KIND STATUS
  bash -ec "$(table_block "$1" && table_block ttl)" && table_has_status "$2" &&
    aws dynamodb delete-table --table-name claimonce
}

# The page says which lines to leave out for jobs. The template retains its table, so that is deleted here.
table_from_template() { # KIND STATUS
  table_block template >"$RUN_DIR/table.yaml"
  [ "$1" = payments ] || sed -i '/# payments$/d' "$RUN_DIR/table.yaml"
  aws cloudformation create-stack --stack-name "$1" --template-body "file://$RUN_DIR/table.yaml" &&
    retry table_has_status "$2" && aws dynamodb delete-table --table-name claimonce
}

# table_has_status compares the table with the one that claimonce makes. Its preview lists whatever is missing.
table_has_status() { # STATUS
  local got
  aws dynamodb describe-table --table-name claimonce || return # Otherwise the next command would create it.
  got=$("$RUN_DIR/bin/claimonce" table create) || return
  printf 'got:  %s\nwant: %s\n' "$got" "$1"
  [ "${got%%$'\n'*}" = "$1" ]
}
