# Everything that CI runs can be run here; `make` prints what there is.
SHELL := /bin/bash
.DEFAULT_GOAL := help

include proof/tools/versions.env
CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/claimonce
GOLANGCI = $(CACHE)/golangci-lint/$(GOLANGCI_LINT_VERSION)-$(shell go env GOVERSION)/golangci-lint
COMPOSE = docker compose -f localstack/docker-compose.yml $(if $(LOCALSTACK_TAG),-f localstack/with-token.yml)
FUZZTIME ?= 30s
COUNT ?= 1
PKG ?= ./...

.PHONY: help
help: ## show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: build
build: ## compile every package and program
	go build ./...

.PHONY: test
test: ## run the tests (PKG=./dedupe/... for a part)
	go test $(PKG)

.PHONY: race
race: ## run the tests under the race detector, COUNT times
	go test -race -count=$(COUNT) $(PKG)

.PHONY: long
long: ## run the tests that start processes or wait in real time, and the randomised tests with new seeds
	bash .ci/run long

.PHONY: stress
stress: COUNT = 30
stress: ## look for tests that fail by chance: each package of PKG, 30 times (COUNT), on an overloaded machine
	bash .ci/stress.sh $(COUNT) $(PKG)

.PHONY: lint
lint: ## run the pinned linters and the format check, as CI does
	bash .ci/run lint

.PHONY: fmt
fmt: $(GOLANGCI) ## format all Go code
	$(GOLANGCI) fmt ./...

$(GOLANGCI):
	GOBIN=$(dir $@) go install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_LINT_VERSION)

.PHONY: tidy-check
tidy-check: ## fail if go.mod or go.sum would change
	go mod tidy -diff

.PHONY: golden
golden: ## rewrite golden files; read the diff before you commit it
	bash .ci/golden.sh

.PHONY: integration
integration: ## run the integration tests; starts ministack by itself, no container needed
	bash .ci/run integration

.PHONY: alerts
alerts: ## have Prometheus's promtool read and test ops/deploy/prometheus, the dashboard's queries and the worker's metrics, and Terraform the module
	bash .ci/run alerts

.PHONY: kafka
kafka: ## run the worker, the integration tests and a storm of rebalances on an Apache Kafka of three nodes
	bash .ci/run kafka

.PHONY: bench
bench: ## what the Kafka source costs beside the bare client
	go test ./adapters/kafka -run '^$$' -bench . -benchmem -benchtime 3x

.PHONY: bench-compare
bench-compare: ## compare claimonce with a hand-written loop and its peers, on a quiet machine; writes docs/comparison.md (ARGS=-help)
	cd proof/bench && GOFLAGS=-mod=mod go run . compare -out ../../docs $(ARGS)

.PHONY: bench-scale
bench-scale: ## how claimonce scales with handlers, latency, processes and records; writes docs/scaling.md (ARGS=-help)
	cd proof/bench && GOFLAGS=-mod=mod go run . scale -out ../../docs $(ARGS)

.PHONY: bench-check
bench-check: ## fail if a message costs more allocations or calls than proof/bench/figures.txt says
	cd proof/bench && GOFLAGS=-mod=mod go run . check $(ARGS)

.PHONY: soak
soak: ## half an hour of steady load through one worker; fails if memory or goroutines grow; writes proof/runs/soak.md (ARGS='-for 5m')
	cd proof/bench && GOFLAGS=-mod=mod go run . soak $(ARGS)

.PHONY: kill
kill: ## kill workers at every point of proof/docs/killpoints.md, on awstest and on ministack
	bash .ci/run kill

.PHONY: proof
proof: ## try every interleaving of one operation, whole workers in 2,000 storms, all reports, and a short campaign, and print tables
	bash .ci/run proof campaign

.PHONY: campaign
campaign: ## kill and pause workers on SQS, DynamoDB and Kafka while calls get lost, and count effects (ARGS='-operations 100000 -duration 30m'; go run ./proof/campaign -help)
	CLAIMONCE_CAMPAIGN_ARGS='$(ARGS)' bash .ci/run campaign

.PHONY: second
second: ## run the integration tests against dynalite, moto and LocalStack's SQS
	bash .ci/run second

.PHONY: awsfacts
awsfacts: ## check proof/docs/aws-facts.md against awstest, ministack, LocalStack's SQS, moto and dynalite
	bash .ci/run awsfacts

.PHONY: verify-aws
verify-aws: ## check proof/docs/aws-facts.md against your AWS account: makes a table and queues of its own, deletes them (ARGS=-yes asks nothing)
	go run ./proof/verifyaws $(ARGS)

.PHONY: localstack
localstack: ## set up a queue and a table on ministack and run the worker there
	bash .ci/run localstack

.PHONY: readme
readme: ## run the README's commands in a fresh clone with an empty HOME (what is committed, not what is edited)
	bash .ci/run readme

.PHONY: fuzz
fuzz: ## run every fuzz target for FUZZTIME (default 30s)
	bash .ci/fuzz.sh $(FUZZTIME)

.PHONY: cover
cover: ## write coverage.out and coverage.html
	go test -coverpkg=./... -coverprofile=coverage.out ./...
	go tool cover -html=coverage.out -o coverage.html
	go tool cover -func=coverage.out | tail -n 1

.PHONY: up
up: ## start the emulator and the Kafka of localstack/ in Docker and set up queue and table (ARGS=aws or ARGS=kafka for one of them)
	CGO_ENABLED=0 GOOS=linux go build -o localstack/bin/setup ./localstack/setup
	$(COMPOSE) up --detach --wait $(ARGS)

.PHONY: down
down: ## stop both; their data stays in volumes (make down ARGS=--volumes drops it)
	$(COMPOSE) down $(ARGS)

.PHONY: kafka-up
kafka-up: ## start Apache Kafka on 127.0.0.1 (ARGS='--nodes 3' for three) and print what tests need to find it
	@bash proof/tools/kafka/kafka.sh up $(ARGS)

.PHONY: kafka-down
kafka-down: ## stop it and delete its data
	@bash proof/tools/kafka/kafka.sh down

.PHONY: gate
gate: ## run the checks that every change must pass
	bash .ci/run

.PHONY: ci
ci: ## run the gate and the second tier
	bash .ci/run all
