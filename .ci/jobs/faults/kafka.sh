# Tests a three-node Kafka cluster with broker crashes and constant rebalances, then a single node with TLS and ACLs.
# shellcheck shell=bash

faults_kafka() {
  check 'tests/chaos/kafkachaos has integration tests' integration_packages tests/chaos/kafkachaos
  kafka_tests 3 ./adapters/kafka ./tests/chaos/kafkachaos
  secured_kafka_tests
}

secured_kafka_tests() {
  local CLAIMONCE_KAFKA_{BROKERS,SASL_BROKERS,MTLS_BROKERS,SCRAM_BROKERS,DIR,TLS_DIR}
  if check 'start Kafka with TLS' start_kafka --tls; then
    eval "$(kafka_variables)"
    go_test "the worker and each command under the guide's ACLs" -tags integration ./tests/kafkaacl
  fi
  stop_kafka
}
