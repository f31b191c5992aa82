# Run by promtool: each alert fires on what it is for, and nothing else does; none fires on a worker that is well.
rule_files: [claimonce.rules.yml]
evaluation_interval: 1m

tests:
  - name: a worker that is well
    interval: 1m
    input_series:
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="effect_by_lost_owner"}', values: '0x120'}
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="outcome_unknown"}', values: '0+1x120'}
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="lease_abandoned"}', values: '0x60 1x60'}
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="handler_panicked"}', values: '0x120'}
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="nothing_begun"}', values: '0x120'}
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="outgoing_unsent"}', values: '0x120'}
      - {series: 'claimonce_attention_records{job="w", claimonce_operation="refund", claimonce_left_to="people"}', values: '0x120'}
      - {series: 'claimonce_attention_records{job="w", claimonce_operation="refund", claimonce_left_to="reconciler"}', values: '3x120'}
      - {series: 'claimonce_attention_age_seconds{job="w", claimonce_operation="refund"}', values: '300x120'}
      - {series: 'claimonce_abandoned_age_seconds{job="w", claimonce_operation="refund"}', values: '3000x120'}
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="receiving"}', values: '1x120'}
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="source"}', values: '1x120'}
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="store"}', values: '1x120'}
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="reconciler"}', values: '0x120'}
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="progress"}', values: '1x120'}
      - {series: 'claimonce_handlers_hung{job="w", claimonce_operation="refund"}', values: '0x50 1x5 0x60'}
      - {series: 'claimonce_handlers_running_age_seconds{job="w", claimonce_operation="refund"}', values: '0x50 0+60x50 0x20'}
      - {series: 'claimonce_paused_age_seconds{job="w", claimonce_operation="refund"}', values: '0x50 0+60x30 0x40'}
      - {series: 'claimonce_deliveries_limited_total{job="w", claimonce_operation="refund"}', values: '0x50 0+5x10 50x60'}
      - {series: 'claimonce_store_duration_seconds_bucket{job="w", claimonce_operation="refund", le="0.01"}', values: '0+100x120'}
      - {series: 'claimonce_store_duration_seconds_bucket{job="w", claimonce_operation="refund", le="+Inf"}', values: '0+100x120'}
      - {series: 'claimonce_outcomes_unwritten_age_seconds{job="w", claimonce_operation="refund"}', values: '0x50 0+10x6 0x60'}
      - {series: 'claimonce_dead_letters_total{job="w", claimonce_operation="refund", claimonce_reason="idempotency_key_missing"}', values: '0x120'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="claimed"}', values: '0+100x120'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="replay"}', values: '0+10x120'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="busy"}', values: '0+3x120'}
      - {series: 'claimonce_groups_blocked_age_seconds{job="w", claimonce_operation="refund"}', values: '60x120'}
      - {series: 'claimonce_reconcile_questions_hung{job="w", claimonce_operation="refund"}', values: '0x120'}
      - {series: 'claimonce_partition_stalled_age_seconds{job="w", messaging_destination_name="refunds", messaging_destination_partition_id="3"}', values: '0x50 0+60x10 0x60'}
      - {series: 'claimonce_audit_entries_total{job="w", claimonce_kind="appended"}', values: '0+100x120'}
      - {series: 'claimonce_audit_entries_total{job="w", claimonce_kind="dropped"}', values: '0x120'}
    promql_expr_test:
      - expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 30m
      - expr: *firing
        eval_time: 60m
      - expr: *firing
        eval_time: 119m

  - name: ClaimonceEffectContradicted
    interval: 1m
    input_series:
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="effect_by_lost_owner"}', values: '0x14 1x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ClaimonceEffectContradicted"}', value: 1}

  - name: ClaimonceNeedsAPerson
    interval: 1m
    input_series:
      - {series: 'claimonce_attention_records{job="w", claimonce_operation="refund", claimonce_left_to="people"}', values: '1x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ClaimonceNeedsAPerson"}', value: 1}

  - name: ClaimonceNeedsAPerson, for a refused operation of the workers without a reconciler alone
    interval: 1m
    input_series:
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="long_refused"}', values: '0x14 1x60'}
      - {series: 'claimonce_incidents_total{job="reconciles", claimonce_operation="refund", claimonce_kind="long_refused"}', values: '0x14 1x60'}
      - {series: 'claimonce_attention_records{job="reconciles", claimonce_operation="refund", claimonce_left_to="people"}', values: '0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClaimonceNeedsAPerson"}', value: 1}

  - name: ClaimonceOutcomeUnknown, of the workers without a reconciler alone
    interval: 1m
    input_series:
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="outcome_unknown", instance="a"}', values: '0x14 1x60'}
      - {series: 'claimonce_incidents_total{job="reconciles", claimonce_operation="refund", claimonce_kind="outcome_unknown"}', values: '0x14 1x60'}
      - {series: 'claimonce_attention_records{job="reconciles", claimonce_operation="refund", claimonce_left_to="reconciler"}', values: '1x70'}
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClaimonceOutcomeUnknown", job="w"}', value: 1}

  - name: ClaimonceOutcomeUnresolved
    interval: 1m
    input_series:
      - {series: 'claimonce_attention_age_seconds{job="w", claimonce_operation="refund"}', values: '3000+60x40'}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClaimonceOutcomeUnresolved"}', value: 1}

  - name: ClaimonceAbandonedUnresolved
    interval: 1m
    input_series:
      - {series: 'claimonce_abandoned_age_seconds{job="w", claimonce_operation="refund"}', values: '11000x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ClaimonceAbandonedUnresolved"}', value: 1}

  - name: ClaimonceStoreUnreachable
    interval: 1m
    input_series:
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="store", instance="a"}', values: '1x20'}
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="store", instance="b"}', values: '0x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="ClaimonceStoreUnreachable"}', value: 1}

  - name: ClaimonceProviderUnavailable silences its side effects until it ends
    interval: 1m
    input_series:
      - {series: 'claimonce_failing_age_seconds{job="w", claimonce_operation="refund", instance="a"}', values: '0+60x80 0x80'}
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", instance="a", claimonce_part="provider"}', values: '0x80 1x80'}
      - {series: 'claimonce_groups_blocked_age_seconds{job="w", claimonce_operation="refund"}', values: '0+60x160'}
      - {series: 'claimonce_partition_stalled_age_seconds{job="w", messaging_destination_name="refunds", messaging_destination_partition_id="3", instance="a"}', values: '0+60x160'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="replay"}', values: '0+2x160'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="busy"}', values: '0+1x160'}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="ClaimonceProviderUnavailable"}', value: 1}
      - expr: *firing
        eval_time: 79m
        exp_samples:
          - {labels: '{alertname="ClaimonceProviderUnavailable"}', value: 1}
      - expr: *firing
        eval_time: 83m
      - expr: *firing
        eval_time: 150m
        exp_samples:
          - {labels: '{alertname="ClaimonceGroupBlocked"}', value: 1}
          - {labels: '{alertname="ClaimoncePartitionStalled"}', value: 1}
          - {labels: '{alertname="ClaimonceReplays"}', value: 1}
          - {labels: '{alertname="ClaimonceConflicts"}', value: 1}

  - name: an outage hides no other worker's stalled partition
    interval: 1m
    input_series:
      - {series: 'claimonce_failing_age_seconds{job="w", claimonce_operation="refund", instance="a"}', values: '0+60x40'}
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", instance="a", claimonce_part="provider"}', values: '0x40'}
      - {series: 'claimonce_failing_age_seconds{job="w", claimonce_operation="refund", instance="b"}', values: '0x40'}
      - {series: 'claimonce_partition_stalled_age_seconds{job="w", messaging_destination_name="refunds", messaging_destination_partition_id="3", instance="b"}', values: '0+60x40'}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClaimonceProviderUnavailable"}', value: 1}
          - {labels: '{alertname="ClaimoncePartitionStalled"}', value: 1}

  - name: ClaimonceNothingSucceeds
    interval: 1m
    input_series:
      - {series: 'claimonce_failing_age_seconds{job="w", claimonce_operation="refund"}', values: '0+60x30'}
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="provider"}', values: '1x30'}
    promql_expr_test:
      - expr: *firing
        eval_time: 19m
      - expr: *firing
        eval_time: 22m
        exp_samples:
          - {labels: '{alertname="ClaimonceNothingSucceeds"}', value: 1}

  - name: ClaimonceNotReceiving
    interval: 1m
    input_series:
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="source"}', values: '0x20'}
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="receiving"}', values: '1x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ClaimonceNotReceiving"}', value: 1}

  - name: ClaimonceNothingMoves
    interval: 1m
    input_series:
      - {series: 'claimonce_up{job="w", claimonce_operation="refund", claimonce_part="progress"}', values: '1x5 0x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ClaimonceNothingMoves"}', value: 1}

  - name: ClaimonceHandlersHang
    interval: 1m
    input_series:
      - {series: 'claimonce_handlers_hung{job="w", claimonce_operation="refund"}', values: '1x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="ClaimonceHandlersHang"}', value: 1}

  - name: ClaimonceHandlerRunsLong
    interval: 1m
    input_series:
      - {series: 'claimonce_handlers_running_age_seconds{job="w", claimonce_operation="refund"}', values: '0+60x80'}
    promql_expr_test:
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="ClaimonceHandlerRunsLong"}', value: 1}

  - name: ClaimoncePaused
    interval: 1m
    input_series:
      - {series: 'claimonce_paused_age_seconds{job="w", claimonce_operation="refund"}', values: '0+60x80'}
    promql_expr_test:
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="ClaimoncePaused"}', value: 1}

  - name: ClaimonceTenantLimited
    interval: 1m
    input_series:
      - {series: 'claimonce_deliveries_limited_total{job="w", claimonce_operation="refund", claimonce_tenant="acme"}', values: '0+5x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="ClaimonceTenantLimited"}', value: 1}

  - name: ClaimonceStoreSlow
    interval: 1m
    input_series:
      - {series: 'claimonce_store_duration_seconds_bucket{job="w", claimonce_operation="refund", le="1"}', values: '0+10x40'}
      - {series: 'claimonce_store_duration_seconds_bucket{job="w", claimonce_operation="refund", le="5"}', values: '0+100x40'}
      - {series: 'claimonce_store_duration_seconds_bucket{job="w", claimonce_operation="refund", le="+Inf"}', values: '0+100x40'}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClaimonceStoreSlow"}', value: 1}

  - name: ClaimonceOutcomeUnwritten
    interval: 1m
    input_series:
      - {series: 'claimonce_outcomes_unwritten_age_seconds{job="w", claimonce_operation="refund"}', values: '0+60x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="ClaimonceOutcomeUnwritten"}', value: 1}

  - name: ClaimonceDeadLetters
    interval: 1m
    input_series:
      - {series: 'claimonce_dead_letters_total{job="w", claimonce_operation="refund", claimonce_reason="operation_failed"}', values: '0x14 1x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ClaimonceDeadLetters"}', value: 1}

  - name: ClaimonceKeysMissing
    interval: 1m
    input_series:
      - {series: 'claimonce_dead_letters_total{job="w", claimonce_operation="refund", claimonce_reason="idempotency_key_missing"}', values: '0+10x20'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="none"}', values: '0+10x20'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="claimed"}', values: '0+100x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ClaimonceKeysMissing"}', value: 1}
          - {labels: '{alertname="ClaimonceDeadLetters"}', value: 1}

  - name: ClaimonceKeysReused
    interval: 1m
    input_series:
      - {series: 'claimonce_dead_letters_total{job="w", claimonce_operation="refund", claimonce_reason="idempotency_key_reuse"}', values: '0+10x20'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="mismatch"}', values: '0+10x20'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="claimed"}', values: '0+100x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ClaimonceKeysReused"}', value: 1}
          - {labels: '{alertname="ClaimonceDeadLetters"}', value: 1}

  - name: ClaimonceConflicts
    interval: 1m
    input_series:
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="busy"}', values: '0+50x60'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="claimed"}', values: '0+100x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="ClaimonceConflicts"}', value: 1}

  - name: ClaimonceReplays
    interval: 1m
    input_series:
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="replay"}', values: '0+150x120'}
      - {series: 'claimonce_deliveries_total{job="w", claimonce_operation="refund", claimonce_outcome="claimed"}', values: '0+100x120'}
    promql_expr_test:
      - expr: *firing
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="ClaimonceReplays"}', value: 1}

  - name: ClaimonceWorkersDie
    interval: 1m
    input_series:
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="lease_abandoned"}', values: '0x4 0+1x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ClaimonceWorkersDie"}', value: 1}

  - name: ClaimonceHandlerPanics
    interval: 1m
    input_series:
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="handler_panicked"}', values: '0x14 1x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ClaimonceHandlerPanics"}', value: 1}

  - name: ClaimonceEffectsWithoutMarks
    interval: 1m
    input_series:
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="nothing_begun"}', values: '0x14 1x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ClaimonceEffectsWithoutMarks"}', value: 1}

  - name: ClaimonceGroupBlocked
    interval: 1m
    input_series:
      - {series: 'claimonce_groups_blocked_age_seconds{job="w", claimonce_operation="refund"}', values: '0+60x40'}
    promql_expr_test:
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="ClaimonceGroupBlocked"}', value: 1}

  - name: ClaimoncePartitionStalled
    interval: 1m
    input_series:
      - {series: 'claimonce_partition_stalled_age_seconds{job="w", messaging_destination_name="refunds", messaging_destination_partition_id="3"}', values: '0+60x40'}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClaimoncePartitionStalled"}', value: 1}

  - name: ClaimonceReconcilerHangs
    interval: 1m
    input_series:
      - {series: 'claimonce_reconcile_questions_hung{job="w", claimonce_operation="refund"}', values: '2x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="ClaimonceReconcilerHangs"}', value: 1}

  - name: ClaimonceOutgoingUnsent
    interval: 1m
    input_series:
      - {series: 'claimonce_incidents_total{job="w", claimonce_operation="refund", claimonce_kind="outgoing_unsent"}', values: '0+1x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="ClaimonceOutgoingUnsent"}', value: 1}

  - name: ClaimonceAuditDropped
    interval: 1m
    input_series:
      - {series: 'claimonce_audit_entries_total{job="w", claimonce_kind="dropped"}', values: '0x14 3x20'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="ClaimonceAuditDropped"}', value: 1}

  - name: the outage of one route silences no alert of another
    interval: 1m
    input_series:
      - {series: 'claimonce_up{job="w", instance="a", claimonce_operation="refund", claimonce_part="provider"}', values: '0x40'}
      - {series: 'claimonce_up{job="w", instance="a", claimonce_operation="mail", claimonce_part="provider"}', values: '1x40'}
      - {series: 'claimonce_failing_age_seconds{job="w", instance="a", claimonce_operation="refund"}', values: '0+60x40'}
      - {series: 'claimonce_failing_age_seconds{job="w", instance="a", claimonce_operation="mail"}', values: '0+60x40'}
      - {series: 'claimonce_dead_letters_total{job="w", instance="a", claimonce_operation="(no route)", claimonce_reason="operation_unknown"}', values: '0x25 1x15'}
    promql_expr_test:
      - expr: 'count by (alertname, claimonce_operation) (ALERTS{alertstate="firing"})'
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ClaimonceProviderUnavailable", claimonce_operation="refund"}', value: 1}
          - {labels: '{alertname="ClaimonceNothingSucceeds", claimonce_operation="mail"}', value: 1}
          - {labels: '{alertname="ClaimonceDeadLetters", claimonce_operation="(no route)"}', value: 1}
