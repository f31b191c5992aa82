# Tests the worker and the Kafka source on a single Apache Kafka node.
# shellcheck shell=bash

servers_kafka() { kafka_tests 1 -short ./adapters/kafka; }

kafka_tests() { # NODES ARGUMENT...
  local CLAIMONCE_KAFKA_{BROKERS,SASL_BROKERS,DIR}
  check 'adapters/kafka has integration tests' integration_packages adapters/kafka
  check 'install Kafka' need_kafka || return
  if check 'start Kafka' start_kafka --nodes "$1"; then
    eval "$(kafka_variables)"
    check 'examples/worker over Kafka: every operation took effect once' \
      worker_pays_once -source kafka -brokers "$CLAIMONCE_KAFKA_BROKERS"
    go_test_integration 'Apache Kafka' "${@:2}"
  fi
  stop_kafka
}
