# Alerts and ratios for Prometheus. Each alert has a section in docs/operations.md; claimonce.test.yml says when each fires, and when not.
# Each runbook_url is a path from the repository's root. For clickable links, put the address of your copy in front.
groups:
  - name: claimonce-ratios
    rules:
      - record: claimonce:replay:ratio_rate15m
        expr: |
          sum by (job, claimonce_operation) (rate(claimonce_deliveries_total{claimonce_outcome="replay"}[15m]))
            / sum by (job, claimonce_operation) (rate(claimonce_deliveries_total{claimonce_outcome!~"none|ignored|path_check"}[15m]))
      - record: claimonce:busy:ratio_rate15m
        expr: |
          sum by (job, claimonce_operation) (rate(claimonce_deliveries_total{claimonce_outcome="busy"}[15m]))
            / sum by (job, claimonce_operation) (rate(claimonce_deliveries_total{claimonce_outcome!~"none|ignored|path_check"}[15m]))
      - record: claimonce:mismatch:ratio_rate15m
        expr: |
          sum by (job, claimonce_operation) (rate(claimonce_deliveries_total{claimonce_outcome="mismatch"}[15m]))
            / sum by (job, claimonce_operation) (rate(claimonce_deliveries_total{claimonce_outcome!~"none|ignored|path_check"}[15m]))
      - record: claimonce:keys_missing:ratio_rate15m
        expr: |
          sum by (job, claimonce_operation) (rate(claimonce_dead_letters_total{claimonce_reason="idempotency_key_missing"}[15m]))
            / sum by (job, claimonce_operation) (rate(claimonce_deliveries_total{claimonce_outcome!="path_check"}[15m]))

  - name: claimonce
    rules:
      - record: claimonce:provider_outage:age_seconds
        expr: |
          claimonce_failing_age_seconds
            and on (job, instance, claimonce_operation) claimonce_up{claimonce_part="provider"} == 0
      - alert: ClaimonceEffectContradicted
        expr: |
          sum by (job, claimonce_operation, claimonce_kind) (increase(claimonce_incidents_total{claimonce_kind=~"effect_by_lost_owner|contradicted"}[15m])) > 0
        labels: {severity: page}
        annotations:
          summary: An effect may have happened twice
          description: "Operation {{ $labels.claimonce_operation }}: {{ $labels.claimonce_kind }}. An effect may have happened twice."
          runbook_url: docs/operations.md#claimonceeffectcontradicted
      - alert: ClaimonceNeedsAPerson
        expr: |
          max by (job, claimonce_operation) (claimonce_attention_records{claimonce_left_to="people"}) > 0
            or (
              sum by (job, claimonce_operation) (increase(claimonce_incidents_total{claimonce_kind="long_refused"}[1h])) > 0
                unless on (job, claimonce_operation) claimonce_attention_records
            )
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Operations are waiting for a person
          description: "{{ $value }} records of {{ $labels.claimonce_operation }} are resolved by nobody else."
          runbook_url: docs/operations.md#claimonceneedsaperson
      - alert: ClaimonceOutcomeUnknown # workers without a Reconciler look at no list, so that the alerts around this one cannot fire
        expr: |
          sum by (job, claimonce_operation) (increase(claimonce_incidents_total{claimonce_kind="outcome_unknown"}[1h])) > 0
            unless on (job, claimonce_operation) claimonce_attention_records
        for: 5m
        labels: {severity: page}
        annotations:
          summary: An outcome is unknown, and there is no reconciler
          description: "Nobody but a person resolves what {{ $labels.claimonce_operation }} has left open in the last hour."
          runbook_url: docs/operations.md#claimonceoutcomeunknown
      - alert: ClaimonceOutcomeUnresolved
        expr: |
          max by (job, claimonce_operation) (claimonce_attention_age_seconds) > 3600
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: An operation has needed attention for over an hour
          description: "The oldest record of {{ $labels.claimonce_operation }} has needed attention for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations.md#claimonceoutcomeunresolved
      - alert: ClaimonceAbandonedUnresolved
        expr: |
          max by (job, claimonce_operation) (claimonce_abandoned_age_seconds) > 3 * 3600
        labels: {severity: ticket}
        annotations:
          summary: Operations of dead workers are still in progress
          description: "Of {{ $labels.claimonce_operation }} one has been without a worker for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations.md#claimonceabandonedunresolved
      - alert: ClaimonceStoreUnreachable
        expr: |
          min by (job, claimonce_operation) (claimonce_up{claimonce_part="store"}) == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: A worker cannot reach its table
          description: "Workers of {{ $labels.claimonce_operation }} start nothing and keep what they hold."
          runbook_url: docs/operations.md#claimoncestoreunreachable
      - alert: ClaimonceProviderUnavailable # The alerts on its side effects stay silent from the same age on.
        expr: |
          max by (job, claimonce_operation) (claimonce:provider_outage:age_seconds) > 300
        labels: {severity: page}
        annotations:
          summary: The provider is unavailable
          description: "Handlers of {{ $labels.claimonce_operation }} have found it unavailable for {{ $value | humanizeDuration }}. Don't restart the worker."
          runbook_url: docs/operations.md#claimonceproviderunavailable
      - alert: ClaimonceNothingSucceeds # The provider and the store have alerts of their own.
        expr: |
          max by (job, claimonce_operation) (claimonce_failing_age_seconds) > 1200
            unless on (job, claimonce_operation) claimonce_up{claimonce_part=~"provider|store"} == 0
        labels: {severity: ticket}
        annotations:
          summary: Messages fail, and none succeeds
          description: "A worker of {{ $labels.claimonce_operation }} has had no success for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations.md#claimoncenothingsucceeds
      - alert: ClaimonceNotReceiving
        expr: |
          min by (job, claimonce_operation) (claimonce_up{claimonce_part=~"receiving|source"}) == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: A worker cannot receive messages
          description: "A worker of {{ $labels.claimonce_operation }} cannot receive, has not started, or has too many hung handlers."
          runbook_url: docs/operations.md#claimoncenotreceiving
      - alert: ClaimonceNothingMoves
        expr: |
          min by (job, claimonce_operation) (claimonce_up{claimonce_part="progress"}) == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: A worker is stuck
          description: "Nothing has become of what a worker of {{ $labels.claimonce_operation }} holds, or its source hears nothing of the broker."
          runbook_url: docs/operations.md#claimoncenothingmoves
      - alert: ClaimonceHandlersHang
        expr: |
          max by (job, claimonce_operation) (claimonce_handlers_hung) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Handlers are ignoring cancellation
          description: "{{ $value }} of {{ $labels.claimonce_operation }}: the worker has left them behind, and another worker may run their operations."
          runbook_url: docs/operations.md#claimoncehandlershang
      - alert: ClaimonceHandlerRunsLong # raise it where handlers rightly run for longer
        expr: |
          max by (job, claimonce_operation) (claimonce_handlers_running_age_seconds) > 3600
        labels: {severity: ticket}
        annotations:
          summary: A handler has run for over an hour
          description: "One of {{ $labels.claimonce_operation }}, for {{ $value | humanizeDuration }}: its lease is renewed, so that no probe can tell whether it works or hangs."
          runbook_url: docs/operations.md#claimoncehandlerrunslong
      - alert: ClaimoncePaused
        expr: |
          max by (job, claimonce_operation) (claimonce_paused_age_seconds) > 3600
        labels: {severity: ticket}
        annotations:
          summary: A worker has been paused for over an hour
          description: "Of {{ $labels.claimonce_operation }}, for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations.md#claimoncepaused
      - alert: ClaimonceTenantLimited
        expr: |
          sum by (job, claimonce_operation, claimonce_tenant) (rate(claimonce_deliveries_limited_total[5m])) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: A tenant is over its key limit
          description: "Of {{ $labels.claimonce_operation }}, tenant {{ $labels.claimonce_tenant }}: its messages wait."
          runbook_url: docs/operations.md#claimoncetenantlimited
      - alert: ClaimonceStoreSlow
        expr: |
          histogram_quantile(0.99, sum by (job, claimonce_operation, le) (rate(claimonce_store_duration_seconds_bucket[5m]))) > 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: The store is slow
          description: "One decision in a hundred of {{ $labels.claimonce_operation }} waits for {{ $value | humanizeDuration }} or longer."
          runbook_url: docs/operations.md#claimoncestoreslow
      - alert: ClaimonceOutcomeUnwritten
        expr: |
          max by (job, claimonce_operation) (claimonce_outcomes_unwritten_age_seconds) > 120
        for: 5m
        labels: {severity: page}
        annotations:
          summary: A handler has returned and its outcome cannot be written
          description: "Of {{ $labels.claimonce_operation }}, for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations.md#claimonceoutcomeunwritten
      - alert: ClaimonceDeadLetters
        expr: |
          sum by (job, claimonce_operation, claimonce_reason) (increase(claimonce_dead_letters_total[15m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: Messages were dead-lettered
          description: "{{ $labels.claimonce_operation }}: {{ $labels.claimonce_reason }}."
          runbook_url: docs/operations.md#claimoncedeadletters
      - alert: ClaimonceKeysMissing
        expr: |
          claimonce:keys_missing:ratio_rate15m > 0.01 and on (job, claimonce_operation) sum by (job, claimonce_operation) (increase(claimonce_dead_letters_total{claimonce_reason="idempotency_key_missing"}[15m])) > 5
        labels: {severity: page}
        annotations:
          summary: Messages are arriving without keys
          description: "{{ $value | humanizePercentage }} of the deliveries of {{ $labels.claimonce_operation }} have none, and none of them runs."
          runbook_url: docs/operations.md#claimoncekeysmissing
      - alert: ClaimonceKeysReused
        expr: |
          claimonce:mismatch:ratio_rate15m > 0.01 and on (job, claimonce_operation) sum by (job, claimonce_operation) (increase(claimonce_dead_letters_total{claimonce_reason="idempotency_key_reuse"}[15m])) > 5
        labels: {severity: ticket}
        annotations:
          summary: Producers use one key for several requests
          description: "{{ $value | humanizePercentage }} of the claims of {{ $labels.claimonce_operation }} are refused for it."
          runbook_url: docs/operations.md#claimoncekeysreused
      - alert: ClaimonceConflicts
        expr: |
          claimonce:busy:ratio_rate15m > 0.2
            unless on (job, claimonce_operation) claimonce:provider_outage:age_seconds > 300
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: Many deliveries find their operation already running
          description: "{{ $value | humanizePercentage }} of the claims of {{ $labels.claimonce_operation }} find the key busy."
          runbook_url: docs/operations.md#claimonceconflicts
      - alert: ClaimonceReplays
        expr: |
          claimonce:replay:ratio_rate15m > 0.5
            unless on (job, claimonce_operation) claimonce:provider_outage:age_seconds > 300
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: Most deliveries are duplicates
          description: "{{ $value | humanizePercentage }} of the claims of {{ $labels.claimonce_operation }} are answered from the stored result."
          runbook_url: docs/operations.md#claimoncereplays
      - alert: ClaimonceWorkersDie
        expr: |
          sum by (job, claimonce_operation) (increase(claimonce_incidents_total{claimonce_kind=~"lease_abandoned|lease_lost"}[30m])) > 5
        labels: {severity: ticket}
        annotations:
          summary: Workers are dying or stalling mid-operation
          description: "Leases of {{ $labels.claimonce_operation }} ended without an outcome."
          runbook_url: docs/operations.md#claimonceworkersdie
      - alert: ClaimonceHandlerPanics
        expr: |
          sum by (job, claimonce_operation) (increase(claimonce_incidents_total{claimonce_kind="handler_panicked"}[15m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: A handler panics
          description: "Operation {{ $labels.claimonce_operation }}."
          runbook_url: docs/operations.md#claimoncehandlerpanics
      - alert: ClaimonceEffectsWithoutMarks
        expr: |
          sum by (job, claimonce_operation) (increase(claimonce_incidents_total{claimonce_kind="nothing_begun"}[1h])) > 0
        labels: {severity: ticket}
        annotations:
          summary: A handler completes without a step
          description: "A crash of {{ $labels.claimonce_operation }} can repeat effects that have no mark."
          runbook_url: docs/operations.md#claimonceeffectswithoutmarks
      - alert: ClaimonceGroupBlocked
        expr: |
          max by (job, claimonce_operation) (claimonce_groups_blocked_age_seconds) > 900
            unless on (job, claimonce_operation) claimonce:provider_outage:age_seconds > 300
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: One message is blocking its group
          description: "A group of {{ $labels.claimonce_operation }} has waited for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations.md#claimoncegroupblocked
      - alert: ClaimoncePartitionStalled
        expr: |
          max by (job, messaging_destination_name, messaging_destination_partition_id) (
            claimonce_partition_stalled_age_seconds unless on (job, instance) claimonce:provider_outage:age_seconds > 300
          ) > 900
        for: 5m
        labels: {severity: page}
        annotations:
          summary: A partition's offset is not advancing
          description: "{{ $labels.messaging_destination_name }}/{{ $labels.messaging_destination_partition_id }} has not moved for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations.md#claimoncepartitionstalled
      - alert: ClaimonceReconcilerHangs
        expr: |
          max by (job, claimonce_operation) (claimonce_reconcile_questions_hung) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The reconciler's calls to the provider hang
          description: "{{ $value }} of {{ $labels.claimonce_operation }}; after five for each worker nothing more is asked."
          runbook_url: docs/operations.md#claimoncereconcilerhangs
      - alert: ClaimonceOutgoingUnsent
        expr: |
          sum by (job, claimonce_operation) (increase(claimonce_incidents_total{claimonce_kind="outgoing_unsent"}[15m])) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Outgoing messages cannot be sent
          description: "Operations of {{ $labels.claimonce_operation }} took effect, and what they are to send is not sent."
          runbook_url: docs/operations.md#claimonceoutgoingunsent
      - alert: ClaimonceAuditDropped
        expr: |
          sum by (job) (increase(claimonce_audit_entries_total{claimonce_kind=~"dropped|refused"}[15m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: The audit trail has dropped entries
          description: "Entries found no room, or the sink refused them."
          runbook_url: docs/operations.md#claimonceauditdropped
