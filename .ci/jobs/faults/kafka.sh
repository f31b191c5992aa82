# Three nodes of Apache Kafka, with dying brokers and constant rebalances.
# shellcheck shell=bash

faults_kafka() {
  check 'tests/chaos/kafkachaos has integration tests' integration_packages tests/chaos/kafkachaos
  kafka_tests 3 ./adapters/kafka ./tests/chaos/kafkachaos
}
