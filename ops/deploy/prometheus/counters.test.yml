# promtool tests that check that each event is counted once, no matter when its worker is scraped. Tests begin at time
# 0, so a negative start time means that the worker started before Prometheus did.
rule_files: [claimonce.rules.yml]
evaluation_interval: 30s
group_eval_order: [claimonce-counters, claimonce-ratios, claimonce-pages, claimonce-tickets]

tests:
  - name: a backlog is dead-lettered before the first scrape
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '_x5 290x40'
      - series: 'claimonce_dead_letters_total{job="w", instance="a"}'
        values: '_x5 40x40'
    promql_expr_test:
      - expr: &fired 'count by (alertname, cause) (count_over_time(ALERTS{alertstate="firing"}[1d]))'
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="ClaimonceMessagesRejected"}', value: 1}
          - {labels: '{alertname="ClaimonceDeadLetters"}', value: 1}
      - expr: &counted 'sum(sum_over_time(claimonce:counter:delta[1d]))'
        eval_time: 40m
        exp_samples:
          - {labels: '{}', value: 40}
      - expr: ALERTS
        eval_time: 40m

  - name: a worker is scraped only once, between two evaluations
    interval: 10s
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '_ 5 stale'
      - series: 'claimonce_dead_letters_total{job="w", instance="a"}'
        values: '_ 40 stale'
    promql_expr_test:
      - expr: *counted
        eval_time: 10m
        exp_samples:
          - {labels: '{}', value: 40}
      - expr: count(ALERTS{alertname="ClaimonceMessagesRejected"})
        eval_time: 10m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: incidents happen before the first scrape
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '0x5'
      - series: 'claimonce_incidents_total{job="w", instance="a", claimonce_kind="contradicted"}'
        values: '1x5'
      - series: 'claimonce_incidents_total{job="w", instance="a", claimonce_kind="no_step"}'
        values: '1x5'
      - series: 'claimonce_incidents_total{job="w", instance="a", claimonce_kind="lease_lost"}'
        values: '6x5'
      - series: 'claimonce_incidents_total{job="w", instance="a", claimonce_kind="reconciler_scan_late"}'
        values: '1x5'
      - series: 'claimonce_audit_entries_total{job="w", instance="a", claimonce_kind="dropped"}'
        values: '1x5'
    promql_expr_test:
      - expr: *fired
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="ClaimonceEffectContradicted"}', value: 1}
          - {labels: '{alertname="ClaimonceEffectsAtRisk", cause="no_step"}', value: 1}
          - {labels: '{alertname="ClaimonceEffectsAtRisk", cause="crashes"}', value: 1}
          - {labels: '{alertname="ClaimonceWorkDelayed", cause="scan"}', value: 1}
          - {labels: '{alertname="ClaimonceAuditDropped"}', value: 1}

  - name: two short-lived workers catch a few declines each
    interval: 1m
    input_series:
      - series: 'claimonce_declined_completions_total{job="w", instance="a"}'
        values: '6 stale'
      - series: 'claimonce_transitions_total{job="w", instance="a", claimonce_event="complete"}'
        values: '6 stale'
      - series: 'claimonce_declined_completions_total{job="w", instance="b"}'
        values: '_x40 6 stale'
      - series: 'claimonce_transitions_total{job="w", instance="b", claimonce_event="complete"}'
        values: '_x40 6 stale'
    promql_expr_test:
      - expr: count by (cause, severity) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{cause="declines", severity="ticket"}', value: 1}

  - name: successes before the first scrape outweigh a few dead letters
    interval: 1m
    input_series:
      - series: 'claimonce_deliveries_total{job="w", instance="a", claimonce_outcome="claimed", claimonce_disposition="acked"}'
        values: '900x10'
      - series: 'claimonce_dead_letters_total{job="w", instance="a"}'
        values: '0 4x9'
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ClaimonceDeadLetters"}', value: 1}

  - name: a worker that succeeded before its first scrape counts as healthy
    interval: 1m
    input_series:
      - series: 'claimonce_failing_widely{job="w", instance="a"}'
        values: '0x2'
      - series: 'claimonce_transitions_total{job="w", instance="a", claimonce_event="complete"}'
        values: '9x2'
    promql_expr_test:
      - expr: sum(claimonce:workers:succeeding)
        eval_time: 1m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: a long-running worker creates a counter
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '-9000x10'
      - series: 'claimonce_incidents_total{job="w", instance="a", claimonce_kind="contradicted"}'
        values: '_x5 1x5'
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ClaimonceEffectContradicted"}', value: 1}

  - name: a new Prometheus discovers a long-running worker and later misses a scrape
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '-9000x34 stale -9000x35'
      - series: 'claimonce_dead_letters_total{job="w", instance="a"}'
        values: '40x34 stale 40x35'
      - series: 'claimonce_declined_completions_total{job="w", instance="a"}'
        values: '40x34 stale 40x35'
    promql_expr_test:
      - expr: *fired
        eval_time: 70m

  - name: dead letters during missed scrapes count once
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '0x4 stale _x40 0x5'
      - series: 'claimonce_dead_letters_total{job="w", instance="a"}'
        values: '1x4 stale _x40 2x5'
    promql_expr_test:
      - expr: *counted
        eval_time: 50m
        exp_samples:
          - {labels: '{}', value: 2}

  - name: scrapes fail for over an hour
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '-9000x4 stale _x70 -9000x5'
      - series: 'claimonce_dead_letters_total{job="w", instance="a"}'
        values: '40x4 stale _x70 40x5'
    promql_expr_test:
      - expr: *fired
        eval_time: 80m

  - name: a worker restarts with the same labels
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '-9000x4 290x5'
      - series: 'claimonce_dead_letters_total{job="w", instance="a"}'
        values: '40x4 0x5'
      - series: 'claimonce_incidents_total{job="w", instance="a", claimonce_kind="contradicted"}'
        values: '1x4 stale'
    promql_expr_test:
      - expr: *fired
        eval_time: 10m

  - name: a restarted worker reaches its old count before its first scrape
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '-9000x4 290x5'
      - series: 'claimonce_dead_letters_total{job="w", instance="a"}'
        values: '40x10'
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ClaimonceMessagesRejected"}', value: 1}
          - {labels: '{alertname="ClaimonceDeadLetters"}', value: 1}
      - expr: *counted
        eval_time: 10m
        exp_samples:
          - {labels: '{}', value: 40}

  - name: a worker restarts with the same instance but a different pod label
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a", pod="1"}'
        values: '-9000x4 stale'
      - series: 'claimonce_dead_letters_total{job="w", instance="a", pod="1"}'
        values: '40x4 stale'
      - series: 'claimonce_start_time_seconds{job="w", instance="a", pod="2"}'
        values: '_x5 290 stale 290x3'
      - series: 'claimonce_dead_letters_total{job="w", instance="a", pod="2"}'
        values: '_x5 1 stale 1x3'
    promql_expr_test:
      - expr: *counted
        eval_time: 10m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: a new worker gains a label and then loses it
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '0x2 stale _ 0x5'
      - series: 'claimonce_dead_letters_total{job="w", instance="a"}'
        values: '1x2 stale _ 2x5'
      - series: 'claimonce_start_time_seconds{job="w", instance="a", pod="1"}'
        values: '_x2 0x2 stale'
      - series: 'claimonce_dead_letters_total{job="w", instance="a", pod="1"}'
        values: '_x2 1 2 2 stale'
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ClaimonceDeadLetters"}', value: 1}
      - expr: *counted
        eval_time: 10m
        exp_samples:
          - {labels: '{}', value: 2}

  - name: an instance is renamed
    interval: 1m
    input_series:
      - series: 'claimonce_start_time_seconds{job="w", instance="a"}'
        values: '-9000x4 stale'
      - series: 'claimonce_dead_letters_total{job="w", instance="a"}'
        values: '40x4 stale'
      - series: 'claimonce_start_time_seconds{job="w", instance="b"}'
        values: '_x5 -9000x10'
      - series: 'claimonce_dead_letters_total{job="w", instance="b"}'
        values: '_x5 40x5 41x4'
    promql_expr_test:
      - expr: *fired
        eval_time: 10m
      - expr: *counted
        eval_time: 15m
        exp_samples:
          - {labels: '{}', value: 1}
