# Three nodes of Apache Kafka, with dying brokers and a storm of rebalances.
# shellcheck shell=bash

faults_kafka() { kafka_tests 3 ./adapters/kafka ./proof/kafkastorm; }
