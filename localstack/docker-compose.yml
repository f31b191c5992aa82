# SQS, SNS, DynamoDB and Kafka, reachable only from this machine. Use make up, make up ARGS=kafka, and make down.
#
# README.md lists other AWS emulators. The default needs no account; LocalStack needs one from 2026.03 on.
name: claimonce

services:
  aws:
    image: "${CLAIMONCE_EMULATOR_IMAGE:-ministackorg/ministack}:${CLAIMONCE_EMULATOR_TAG:-1.5.33}"
    ports:
      - "127.0.0.1:${CLAIMONCE_EMULATOR_PORT:-4566}:4566"
    environment:
      SERVICES: sqs,sns,dynamodb
      # ministack: records outlive `make down`.
      PERSIST_STATE: "1"
      STATE_DIR: /var/lib/localstack/ministack
      # LocalStack: queue URLs that need no name to resolve; tables shared by all credentials and regions.
      SQS_ENDPOINT_STRATEGY: path
      DYNAMODB_SHARE_DB: "1"
    volumes:
      - data:/var/lib/localstack
    healthcheck:
      # The default image has Python and no curl, LocalStack has both, floci has curl alone.
      test:
        - CMD-SHELL
        - >-
          python3 -c 'import urllib.request as r; r.urlopen("http://127.0.0.1:4566/_localstack/health", timeout=2)' 2>/dev/null ||
          curl --silent --fail --max-time 2 --output /dev/null http://127.0.0.1:4566/_localstack/health
      interval: 2s
      timeout: 5s
      retries: 30
      start_period: 2s

  kafka:
    # The version that CI runs, from its jars and with these very settings.
    image: "apache/kafka:${CLAIMONCE_KAFKA_TAG:-4.4.0}"
    ports:
      - "127.0.0.1:9092:9092"
    environment:
      # Broker and controller in one, of a cluster of one.
      CLUSTER_ID: Y2xhaW1vbmNlLWxvY2FsMQ
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@127.0.0.1:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://127.0.0.1:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://127.0.0.1:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: "1"
      # A topic whose name is mistyped is an error, as on most clusters; a first worker does not wait for others.
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_HEAP_OPTS: -Xmx384m
    volumes:
      - kafka:/var/lib/kafka/data
    healthcheck:
      # A broker responds to ApiVersions once it can serve. The image's own tools would start a JVM each time.
      test:
        - CMD
        - bash
        - -c
        - >-
          exec 3<>/dev/tcp/127.0.0.1/9092 &&
          printf '\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff' >&3 &&
          [ "$$(head -c 4 <&3 | wc -c)" -eq 4 ]
      interval: 2s
      timeout: 5s
      retries: 30
      start_period: 10s

volumes:
  data:
  kafka:
