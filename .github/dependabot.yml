version: 2
updates:
  # One pull request updates all modules, because they share most libraries. If its checks fail, run make tidy.
  - package-ecosystem: gomod
    directories:
      - /
      - /cmd/claimonce
      - /examples
      - /examples/stripe
      - /ops/telemetry
      - /tests
      - /tests/bench
      - /tests/clients
      - /tests/tools/lambda
      - /store/postgres
    schedule: {interval: monthly}
    groups:
      go: {patterns: ["*"]}
    ignore:
      - dependency-name: github.com/claimonce/claimonce* # The release script sets these versions.
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
    groups:
      actions: {patterns: ["*"]}
