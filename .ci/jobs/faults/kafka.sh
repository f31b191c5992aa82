# Three nodes of Apache Kafka, with dying brokers and a storm of rebalances.
# shellcheck shell=bash

faults_kafka() {
  check 'proof/kafkastorm has integration tests' integration_packages proof/kafkastorm
  kafka_tests 3 ./adapters/kafka ./proof/kafkastorm
}
