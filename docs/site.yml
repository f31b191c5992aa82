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
  - Home and quick start: index.md # This is the repository's README.md.
  # The next three sections are the README's two reading orders. Keep them the same.
  - Read for jobs:
      - Background jobs: jobs.md
      - Retries and failures: retries.md
  - Read for payments:
      - Refunds and payments: refunds.md
      - Calling a provider: providers.md
      - Unknown outcomes: unknown-outcomes.md
      - Idempotency keys: keys.md
      - Guarantees: guarantees.md
  - Then read for both:
      - Deploying on AWS: deploying.md
      - Logs and alerts: observability.md
  - Guides:
      - Message formats: messages.md
      - Scaling, routing, shutdown: workers.md
      - Testing and LocalStack: testing.md
      - Steps and side effects: steps.md
      - Provider pitfalls: pitfalls.md
      - Migrate a consumer: migrating.md
      - Migrate pending rows: migrating-pending-rows.md
  - Integrations:
      - Kafka: kafka.md
      - AWS Lambda: lambda.md
      - PostgreSQL: postgres.md
      - HTTP APIs and webhooks: http.md
      - Transactional outbox: outbox.md
      - Your own loop: own-loop.md
  - Production:
      - Tables, costs, regions: aws.md
      - Metrics and traces: telemetry.md
      - Security: security.md
      - Upgrading: upgrading.md
      - Upgrade steps: upgrade-steps.md
  - On call:
      - Dead letters: dead-letters.md
      - Stuck payments: console.md
      - Runbooks, troubleshooting: runbooks.md
      - Reconciliation: reconciliation.md
      - Backup and restore: restore.md
  - Reference:
      - Glossary: glossary.md
      - States: states.md
      - Limitations: limitations.md
      - Configuration: configuration.md
      - Command line: cli.md
      - Metrics and error codes: metrics.md
      - Benchmarks, alternatives: benchmarks.md

extra:
  # Maintainer pages are excluded from navigation and search. Links to them point to the repository.
  repository_only:
    - architecture.md
    - design.md

theme:
  custom_dir: theme
  font: false # Use system fonts, so that the site loads nothing from other hosts.
  favicon: icon.svg # build.py copies it from the console.
  logo: icon.svg
  icon:
    repo: fontawesome/brands/github
  features:
    - content.code.copy
    - navigation.footer
    - navigation.sections
    - toc.integrate # A second sidebar would leave too little room for code on a laptop screen.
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
