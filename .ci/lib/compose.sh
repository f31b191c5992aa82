# Runs the Kafka service from localstack/docker-compose.yml without a container. It uses the JARs of the same version,
# the image's own setup program, and the service's environment and health check. Only the data directory and the listen
# address differ.
# shellcheck shell=bash

COMPOSE_FILE=localstack/docker-compose.yml

start_composed_kafka() {
  local jars folder=$RUN_DIR/composed environment
  jars=$(bash tests/tools/kafka/install.sh) || return 1
  if port_taken 9092; then return 1; fi
  mkdir -p "$folder/default" "$folder/mounted" "$folder/final"
  mapfile -t environment < <(composed kafka environment |
    sed -e "s|^KAFKA_LOG_DIRS=.*|KAFKA_LOG_DIRS=$folder/data|" -e '/^KAFKA_LISTENERS=/ s|://:|://127.0.0.1:|g')
  env "${environment[@]}" java -XX:TieredStopAtLevel=1 -cp "$jars/*" kafka.docker.KafkaDockerWrapper setup \
    --default-configs-dir "$folder/default" --mounted-configs-dir "$folder/mounted" --final-configs-dir "$folder/final" || return 1
  java -Xmx384m -XX:+UseSerialGC -Djava.net.preferIPv4Stack=true -cp "$jars/*" kafka.Kafka "$folder/final/server.properties" \
    >"$RUN_DIR/composed-kafka.log" 2>&1 </dev/null &
  printf '%d\n' "$!" >"$RUN_DIR/composed-kafka.pid"
  composed_kafka_ready && loopback_only Kafka 9092 && loopback_only Kafka 9093
}

composed_kafka_ready() {
  local health deadline=$((SECONDS + 120))
  health=$(composed kafka health) || return 1
  until timeout 5 bash -c "$health" 2>/dev/null; do
    if ! running composed-kafka || [ "$SECONDS" -ge "$deadline" ]; then
      printf 'Kafka did not become healthy; last lines of its log:\n' >&2
      tail -n 30 "$RUN_DIR/composed-kafka.log" >&2
      return 1
    fi
    sleep 0.2
  done
}

composed() { "$(venv_path check-jsonschema)/bin/python" .ci/lib/service.py "$COMPOSE_FILE" "$1" "$2"; } # SERVICE WHAT

# compose_schema checks a file against the schema that the Compose specification publishes.
compose_schema() { "$(venv_path check-jsonschema)/bin/check-jsonschema" --builtin-schema vendor.compose-spec "$1"; }

# Make sure that the validator can fail. Each edit breaks the file in a different way and must be rejected.
compose_schema_rejects() {
  local broken="$RUN_DIR/broken.yml" edit
  for edit in 's/^    ports:/    port:/' 's/^      interval: 2s/      interval: [2s]/' 's/^services:/service:/' 's/^    image: .*/    image: 7/'; do
    sed "$edit" "$COMPOSE_FILE" >"$broken"
    if cmp -s "$broken" "$COMPOSE_FILE"; then printf 'edit had no effect: %s\n' "$edit" && return 1; fi
    if compose_schema "$broken"; then printf 'invalid edit was accepted: %s\n' "$edit" && return 1; fi
  done
}

# The compose file must give users the same versions that CI tests.
compose_versions() {
  local kafka ministack
  kafka=$(sed -n 's|.*<kafka.version>\(.*\)</kafka.version>.*|\1|p' tests/tools/kafka/pom.xml)
  ministack=$(sed -n 's/^ministack==//p' tests/tools/python/ministack.in)
  grep -F "apache/kafka:\${CLAIMONCE_KAFKA_TAG:-$kafka}\"" "$COMPOSE_FILE"
  grep -F ":\${CLAIMONCE_EMULATOR_TAG:-$ministack}\"" "$COMPOSE_FILE"
  grep -F "\`ministackorg/ministack:$ministack\` (default)" localstack/README.md
}

compose_token() {
  [ "$(grep -l AUTH_TOKEN localstack/*.yml)" = localstack/with-token.yml ]
  grep -F 'image: "localstack/localstack:' localstack/with-token.yml
}
