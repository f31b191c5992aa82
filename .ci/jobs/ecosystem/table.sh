# Tests the AWS CLI commands and the CloudFormation template from docs/aws.md on ministack.
# shellcheck shell=bash

ecosystem_table() {
  check 'install the AWS CLI' need_venv awscli || return
  check 'build claimonce' go build -o "$RUN_DIR/bin/" ./cmd/claimonce || return
  MORE_SERVICES=,cloudformation with_server ministack published_tables
}

published_tables() { # URL
  local -x PATH=$PATH AWS_ENDPOINT_URL=$1 AWS_DEFAULT_REGION=$AWS_REGION AWS_PAGER=''
  PATH=$(venv_path awscli)/bin:$PATH
  local jobs='table claimonce: exists; would add index attention' payments='table claimonce: ok'
  check 'the command for jobs' table_from_commands jobs "$jobs"
  check 'the command for payments' table_from_commands payments "$payments"
  check 'the template for jobs' table_from_template jobs "$jobs"
  check 'the template for payments' table_from_template payments "$payments"
}

# table_block NAME prints the block that follows the page's comment <!-- ci: table NAME -->.
table_block() {
  awk -v mark="<!-- ci: table $1 -->" \
    '$0 == mark { found = 1 } found && /^```/ { if (inside++) exit; next } inside' docs/aws.md
}

table_from_commands() { # KIND STATUS
  bash -ec "$(table_block "$1" && table_block ttl)" && table_has_status "$2"
}

# For jobs, omit the lines that the page marks as payments-only. ministack ignores the TTL setting in a template, so it
# is applied in a separate call.
table_from_template() { # KIND STATUS
  local template=$RUN_DIR/table.yaml ttl
  table_block template >"$template"
  [ "$1" = payments ] || sed -i '/# payments$/d' "$template"
  ttl=$(sed -n 's/^      TimeToLiveSpecification: {\(.*\)}$/\1/p' "$template" | sed 's/: /=/g; s/ //g')
  aws cloudformation create-stack --stack-name "$1" --template-body "file://$template" &&
    retry aws dynamodb update-time-to-live --table-name claimonce --time-to-live-specification "$ttl" &&
    table_has_status "$2"
}

# table_has_status checks the table with a dry run of "claimonce table create", which lists anything that is missing. It
# then deletes the table for the next check.
table_has_status() { # STATUS
  local got ttl
  ttl=$(aws dynamodb describe-time-to-live --table-name claimonce --output text \
    --query TimeToLiveDescription.AttributeName) || return
  got=$("$RUN_DIR/bin/claimonce" table create)
  aws dynamodb delete-table --table-name claimonce >/dev/null
  printf 'got %s, and TTL on %s\nwant %s, and TTL on expires_at\n' "$got" "$ttl" "$1"
  [ "${got%%$'\n'*}" = "$1" ] && [ "$ttl" = expires_at ]
}
