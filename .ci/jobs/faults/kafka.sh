# Tests a three-node Kafka cluster with broker crashes and constant rebalances, then the guide's ACLs: on a single
# node with TLS, and on three nodes of which one is unreachable.
# shellcheck shell=bash

faults_kafka() {
  check 'tests/chaos/kafkachaos has integration tests' integration_packages tests/chaos/kafkachaos
  kafka_tests 3 ./adapters/kafka ./producer ./tests/chaos/kafkachaos
  secured_kafka_tests 'with TLS' -skip --tls
  secured_kafka_tests 'with an unreachable broker' -run --nodes 3
}

secured_kafka_tests() { # TITLE -run|-skip KAFKA_FLAG...
  local CLAIMONCE_KAFKA_{BROKERS,SASL_BROKERS,MTLS_BROKERS,SCRAM_BROKERS,DIR,TLS_DIR}
  if check "start Kafka for the tests $1" start_kafka "${@:3}"; then
    eval "$(kafka_variables)"
    go_test "the worker and each command under the guide's ACLs, $1" -tags integration \
      "$2" TestOneOfThreeBrokersIsUnreachable ./tests/kafkaacl
  fi
  stop_kafka
}
