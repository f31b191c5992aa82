# Broker configuration, tuned for tests: short timeouts are allowed, and a new group does not wait for more members.
# shellcheck shell=bash

# Each node uses three consecutive ports, counting from the cluster's base port.
plain_port() { printf '%d' "$(($1 + 3 * ($2 - 1)))"; }
sasl_port() { printf '%d' "$(($1 + 3 * ($2 - 1) + 1))"; }
control_port() { printf '%d' "$(($1 + 3 * ($2 - 1) + 2))"; }

# node_properties FOLDER BASE NODE NODES
node_properties() {
  local folder=$1 base=$2 node=$3 nodes=$4 voters='' i
  for ((i = 1; i <= nodes; i++)); do voters+="${voters:+,}$i@127.0.0.1:$(control_port "$base" "$i")"; done
  cat <<END
node.id=$node
process.roles=broker,controller
controller.quorum.voters=$voters
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:$(plain_port "$base" "$node"),SASL_PLAINTEXT://127.0.0.1:$(sasl_port "$base" "$node"),CONTROLLER://127.0.0.1:$(control_port "$base" "$node")
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PLAINTEXT
log.dirs=$folder/data

# Clients without SASL have full access. The user "restricted" has no permissions until a test grants them.
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_restricted="restricted-secret";

auto.create.topics.enable=false
offset.metadata.max.bytes=4096
default.replication.factor=$nodes
min.insync.replicas=$((nodes / 2 + 1))
offsets.topic.replication.factor=$nodes
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=$nodes
transaction.state.log.min.isr=$((nodes / 2 + 1))
transaction.state.log.num.partitions=3
share.coordinator.state.topic.replication.factor=$nodes
share.coordinator.state.topic.min.isr=$((nodes / 2 + 1))
share.coordinator.state.topic.num.partitions=3

group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=500
group.consumer.min.session.timeout.ms=500
group.consumer.min.heartbeat.interval.ms=100
group.consumer.heartbeat.interval.ms=500
group.share.min.session.timeout.ms=500
group.share.min.heartbeat.interval.ms=100
group.share.heartbeat.interval.ms=500
group.share.min.record.lock.duration.ms=1000

# By default, brokers wait 30 s for a paused controller before looking for the new one.
controller.socket.timeout.ms=5000
END
}
