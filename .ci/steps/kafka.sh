# The worker and the adapter's integration tests on Apache Kafka.
# shellcheck shell=bash

# The gate's short run: one node, and the tests that wait for no timeout.
step_broker() { ONLY='TestServerTakes.*|TestServerAbortedRecordsAreNotRun' on_kafka 1; }

# Three nodes, all integration tests, and a storm of rebalances.
step_kafka() { on_kafka 3; }

on_kafka() { # NODES
  check 'install Kafka' need_kafka || return
  if check 'start Kafka' start_kafka "$1"; then
    eval "$(kafka_variables)"
    check 'examples/worker over Kafka: every operation took effect once' \
      worker_pays_once -source kafka -brokers "$CLAIMONCE_KAFKA_BROKERS"
    integration_tests 'Apache Kafka' '' '' adapters/kafka proof/kafkastorm
  fi
  stop_kafka
}
