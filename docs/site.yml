# The documentation site: Zensical's configuration, in the format of mkdocs.yml. Run `make docs` to see the result.
# tests/tools/site/build.py copies this file next to the pages and the theme, so the paths are relative to that copy.
site_name: claimonce
site_description: A Go library that makes SQS and Kafka consumers safe to retry.
site_url: !ENV SITE_URL
repo_url: !ENV REPO_URL
repo_name: GitHub
copyright: Licensed under Apache 2.0

# Every page in docs/ must be listed here, or under repository_only below. Keep each label to one line.
nav:
  - Home: README.md
  - Overview and quick start: overview.md # This is the repository's README.md.
  - Get started:
      - Background jobs: jobs.md
      - Refunds and payments: refunds.md
      - Payouts: payouts.md
      - Testing on LocalStack: localstack.md
  - Topics:
      - Idempotency keys: keys.md
      - Retries and backoff: retries.md
      - Dead-letter queues: dead-letters.md
      - Concurrency and ordering: concurrency.md
      - Graceful shutdown: graceful-shutdown.md
      - Testing: testing.md
      - Routing job types: routes.md
      - Operation status: status.md
      - Steps and sagas: steps.md
      - Payment providers: providers.md
      - Common mistakes: mistakes.md
  - Integrations:
      - Kafka: kafka.md
      - PostgreSQL: postgres.md
      - AWS Lambda: lambda.md
      - HTTP APIs and webhooks: http.md
      - HTTP clients: client.md
      - Transactional outbox: producer.md
      - Python and Node: other-languages.md
      - Own loop or cron job: own-loop.md
  - Production:
      - Adoption and migration: adopting.md
      - Deploying on AWS: infrastructure.md
      - Security: security.md
      - Observability: observability.md
      - Troubleshooting: troubleshooting.md
      - Runbooks: runbooks.md
      - Web console: console.md
      - Capacity planning: capacity.md
      - Upgrading: upgrading.md
      - Backup and restore: restore.md
      - Reconciliation: reconciliation.md
  - Reference:
      - Configuration: configuration.md
      - Command line: cli.md
      - How it works: how-it-works.md
      - Guarantees: guarantees.md
      - Operation states: states.md
      - Costs on AWS: costs.md
      - Benchmarks: benchmarks.md
      - Alternatives: alternatives.md
      - Glossary: glossary.md

extra:
  # Pages for maintainers stay out of the navigation and the search. Links to them lead to the repository.
  repository_only:
    - adr/*
    - architecture.md
    - writing-a-source.md

theme:
  custom_dir: theme
  font: false # With system fonts, the site needs no other host.
  favicon: favicon.svg
  icon:
    logo: lucide/circle-check
    repo: fontawesome/brands/github
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: lucide/sun, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: lucide/moon, name: Switch to light mode}

extra_css:
  - site.css

validation:
  invalid_links: true
  invalid_link_anchors: true

# Enable only syntax that GitHub renders too.
markdown_extensions:
  - sane_lists
  - tables
  - toc:
      permalink: true
      toc_depth: 3
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # GitHub's anchors
  - pymdownx.highlight
  - pymdownx.magiclink
  - pymdownx.tasklist
  - pymdownx.superfences:
      preserve_tabs: true # Copied Go code keeps its formatting.
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
