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
      terminationGracePeriodSeconds: 30 # The default. It covers draining, 13 s for hung calls, and the telemetry flush.
      containers:
        - name: worker
          image: registry.example.com/welcome-mail:1
          ports: [{name: http, containerPort: 9464}]
          env:
            - {name: LISTEN, value: ":9464"}
            - {name: GOMEMLIMIT, value: 900MiB} # Makes Go collect garbage before the container reaches its limit.
            - {name: KAFKA_BROKERS, value: "kafka:9092"}
            - {name: AWS_REGION, value: eu-west-1}
            - {name: OTEL_SERVICE_NAME, value: welcome-mail}
            - {name: OTEL_EXPORTER_OTLP_ENDPOINT, value: "http://otel-collector:4318"}
          # Don't add a startupProbe. It would kill a worker that is waiting for its table.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 30
          readinessProbe: # Stops the rollout of a release that cannot reach its table.
            httpGet: {path: /readyz, port: http}
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi} # An OOM kill interrupts handlers, so leave room for large batches.
          securityContext: # Complies with the "restricted" Pod Security Standard.
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
