apiVersion: apps/v1
kind: Deployment
metadata:
  name: welcome-mail
spec:
  replicas: 2
  selector:
    matchLabels: {app: welcome-mail}
  template:
    metadata:
      labels: {app: welcome-mail}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9464"}
    spec:
      serviceAccountName: welcome-mail # Its AWS role needs access to the table.
      terminationGracePeriodSeconds: 30 # the default: drain, plus 13 s for calls that hang, plus flush
      containers:
        - name: worker
          image: registry.example.com/welcome-mail:1
          ports: [{name: http, containerPort: 9464}]
          env:
            - {name: LISTEN, value: ":9464"}
            - {name: GOMEMLIMIT, value: 900MiB} # Go collects garbage before the container reaches its limit.
            - {name: KAFKA_BROKERS, value: "kafka:9092"}
            - {name: AWS_REGION, value: eu-west-1}
            - {name: OTEL_SERVICE_NAME, value: welcome-mail}
            - {name: OTEL_EXPORTER_OTLP_ENDPOINT, value: "http://otel-collector:4318"}
          # Add no startupProbe. It would kill a worker that is waiting for its table.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 30
          readinessProbe: # It stops the rollout of a release that cannot reach its table.
            httpGet: {path: /readyz, port: http}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi} # A kill for memory interrupts handlers, so leave room for large batches.
          securityContext: # A namespace with the Pod Security Standard "restricted" accepts this.
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
