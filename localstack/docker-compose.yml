# SQS, SNS, DynamoDB and Kafka, reachable only from this machine. Use make up, make up ARGS=kafka, and make down.
#
# README.md lists other AWS emulators. The default one needs no account, whereas LocalStack 2026.03 and later do.
name: claimonce

services:
  aws:
    image: "${CLAIMONCE_EMULATOR_IMAGE:-ministackorg/ministack}:${CLAIMONCE_EMULATOR_TAG:-1.5.33}"
    ports:
      - "127.0.0.1:${CLAIMONCE_EMULATOR_PORT:-4566}:4566"
    environment:
      SERVICES: sqs,sns,dynamodb
      # For ministack: keep the records after `make down`.
      PERSIST_STATE: "1"
      STATE_DIR: /var/lib/localstack/ministack
      # For LocalStack: use queue URLs that need no DNS lookup, and share tables across credentials and regions.
      SQS_ENDPOINT_STRATEGY: path
      DYNAMODB_SHARE_DB: "1"
    volumes:
      - data:/var/lib/localstack
    healthcheck:
      # Try both Python and curl: the default image has only Python, floci has only curl, and LocalStack has both.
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
    # CI runs this same version with the same settings, but directly from the jars.
    image: "apache/kafka:${CLAIMONCE_KAFKA_TAG:-4.4.0}"
    ports:
      - "127.0.0.1:9092:9092"
    environment:
      # A single node acts as both broker and controller.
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
      # Make a mistyped topic name an error, as on most clusters, and let a group's first worker start immediately.
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      KAFKA_HEAP_OPTS: -Xmx384m
    volumes:
      - kafka:/var/lib/kafka/data
    healthcheck:
      # Send a raw ApiVersions request, which a broker answers once it is ready. The image's own tools would start a JVM
      # for every check.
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
