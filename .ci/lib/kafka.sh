# Starts and stops Apache Kafka for a CI job. See tests/tools/kafka for its configuration. Usage:
#
#   check 'install Kafka' need_kafka || return
#   if check 'start Kafka' start_kafka --nodes 1; then
#     eval "$(kafka_variables)"
#     ...
#   fi
#   stop_kafka
# shellcheck shell=bash

need_kafka() {
  need_java || return 1
  bash tests/tools/kafka/install.sh
}

need_java() { { command -v java && command -v mvn; } >/dev/null || apt_install default-jre-headless maven; }

start_kafka() { # OPTION...
  local port
  kafka_command up "$@" >/dev/null || return 1
  for port in $(kafka_variables | grep -o '127\.0\.0\.1:[0-9]*' | cut -d : -f 2); do
    loopback_only Kafka "$port" || return 1
  done
}

# kafka_variables prints the cluster's environment variables. start_kafka cannot set them itself, because check runs it
# in a subshell.
kafka_variables() { kafka_command status; }

stop_kafka() {
  [ ! -d "$RUN_DIR/kafka" ] || kafka_command down
}

kafka_command() { CLAIMONCE_KAFKA_DIR=$RUN_DIR/kafka CLAIMONCE_KAFKA_PORT='' bash tests/tools/kafka/kafka.sh "$@"; }
