# Unit tests of the alert rules, for promtool.
rule_files: [../../docs/monitoring/pgjobs-alerts.yml]
evaluation_interval: 1m
tests:
  - name: dead webhooks, first a customer's fault and then the site's
    interval: 1m
    input_series:
      - series: pgjobs_dead_jobs_total{queue="default", job_name="django_pgjobs.outbox.send"}
        values: 0+1x30
      - series: pgjobs_problem{kind="dead_jobs"}
        values: _x20 1x10
    alert_rule_test:
      - {eval_time: 15m, alertname: JobsDie, exp_alerts: []}
      - eval_time: 25m
        alertname: JobsDie
        exp_alerts:
          - exp_labels: {severity: page, queue: default, job_name: django_pgjobs.outbox.send}
            exp_annotations:
              summary: One or more django_pgjobs.outbox.send jobs failed permanently in the last 15 minutes.

  - name: the first dead job, and a paused queue
    interval: 1m
    input_series:
      - series: pgjobs_up
        values: 1x30
      - series: pgjobs_dead_jobs_total{queue="default", job_name="shop.pay"}
        values: _x20 1x10
      - series: pgjobs_queue_oldest_pending_seconds{queue="email"}
        values: 0+60x30
      - series: pgjobs_queue_target_seconds{queue="email"}
        values: 600x30
      - series: pgjobs_queue_paused{queue="email"}
        values: 1x30
      - series: pgjobs_problem{kind="paused_queue", name="email"}
        values: _x11 1x19
    alert_rule_test:
      - {eval_time: 5m, alertname: JobsDie, exp_alerts: []}
      - eval_time: 25m
        alertname: JobsDie
        exp_alerts:
          - exp_labels: {severity: page, queue: default, job_name: shop.pay}
            exp_annotations:
              summary: One or more shop.pay jobs failed permanently in the last 15 minutes.
      - {eval_time: 10m, alertname: PausedQueueForgotten, exp_alerts: []}
      - eval_time: 15m
        alertname: PausedQueueForgotten
        exp_alerts:
          - exp_labels: {severity: page, queue: email}
            exp_annotations:
              summary: Queue email is paused, and its oldest job has been waiting for 15m 0s.
  - name: two deliberate holds, then a late queue, then a read-only database
    interval: 1m
    input_series:
      - {series: 'pgjobs_queue_oldest_pending_seconds{queue="email"}', values: 900x40}
      - {series: 'pgjobs_queue_target_seconds{queue="email"}', values: 600x40}
      - {series: 'pgjobs_queue_paused{queue="email"}', values: 1x40}
      - {series: 'pgjobs_queue_oldest_pending_seconds{queue="crm"}', values: 900x40}
      - {series: 'pgjobs_queue_target_seconds{queue="crm"}', values: 600x40}
      - {series: 'pgjobs_queue_paused{queue="crm"}', values: 0x40}
      - {series: 'pgjobs_problem{kind="dead_jobs", name="f7"}', values: 1x40}
      - {series: 'pgjobs_problem{kind="late_queue", name="images"}', values: 1x40}
      - {series: 'pgjobs_problem{kind="late_queue", name="crm"}', values: _x10 1x9 stale}
      - {series: 'pgjobs_problem{kind="read_only"}', values: _x30 1x10}
    alert_rule_test:
      - {eval_time: 5m, alertname: PausedQueueForgotten, exp_alerts: []}
      - {eval_time: 5m, alertname: JobsWaitTooLong, exp_alerts: []}
      - eval_time: 15m
        alertname: JobsWaitTooLong
        exp_alerts: &late
          - exp_labels: {severity: page, queue: crm}
            exp_annotations:
              summary: The oldest job in queue crm has been waiting for 15m 0s.
      - {eval_time: 25m, alertname: JobsWaitTooLong, exp_alerts: []}
      - {eval_time: 35m, alertname: JobsWaitTooLong, exp_alerts: *late}
  - name: a job that keeps being interrupted, first beside a deliberate hold and then filling the slots
    interval: 1m
    input_series:
      - {series: 'pgjobs_queue_oldest_pending_seconds{queue="crm"}', values: 900x20}
      - {series: 'pgjobs_queue_target_seconds{queue="crm"}', values: 600x20}
      - {series: 'pgjobs_queue_paused{queue="crm"}', values: 0x20}
      - {series: 'pgjobs_problem{kind="interrupted", name="shop.export", severity="warning"}', values: 1x9 stale}
      - {series: 'pgjobs_problem{kind="interrupted", name="shop.export", severity="error"}', values: _x10 1x10}
    alert_rule_test:
      - {eval_time: 5m, alertname: JobsWaitTooLong, exp_alerts: []}
      - {eval_time: 15m, alertname: JobsWaitTooLong, exp_alerts: *late}
  - name: a failed scrape is not a dead job
    interval: 1m
    input_series:
      - series: pgjobs_up{job="shop", instance="a"}
        values: 1x19 stale 1x30
      - series: pgjobs_dead_jobs_total{job="shop", queue="default", job_name="shop.pay", instance="a"}
        values: 3x19 stale 3x30
    alert_rule_test:
      - {eval_time: 21m, alertname: JobsDie, exp_alerts: []}
      - {eval_time: 35m, alertname: JobsDie, exp_alerts: []}
      - {eval_time: 36m, alertname: JobsDie, exp_alerts: []}
  - name: a new instance is not a dead job
    interval: 1m
    input_series:
      - series: pgjobs_up{job="shop", instance="a"}
        values: 1x19 stale
      - series: pgjobs_dead_jobs_total{job="shop", queue="default", job_name="shop.pay", instance="a"}
        values: 3x19 stale
      - series: pgjobs_up{job="shop", instance="b"}
        values: _x20 1x30
      - series: pgjobs_dead_jobs_total{job="shop", queue="default", job_name="shop.pay", instance="b"}
        values: _x20 3x30
    alert_rule_test:
      - {eval_time: 21m, alertname: JobsDie, exp_alerts: []}
      - {eval_time: 34m, alertname: JobsDie, exp_alerts: []}
  - name: the first scrape is not a dead job
    interval: 1m
    input_series:
      - series: pgjobs_up{job="shop", instance="a"}
        values: _x20 1x30
      - series: pgjobs_dead_jobs_total{job="shop", queue="default", job_name="shop.pay", instance="a"}
        values: _x20 3x30
    alert_rule_test:
      - {eval_time: 21m, alertname: JobsDie, exp_alerts: []}
      - {eval_time: 34m, alertname: JobsDie, exp_alerts: []}
  - name: a job dies, and the alert ends 15 minutes later
    interval: 1m
    input_series:
      - series: pgjobs_up{job="shop", instance="a"}
        values: 1x50
      - series: pgjobs_dead_jobs_total{job="shop", queue="default", job_name="shop.pay", instance="a"}
        values: 3x19 4x30
    alert_rule_test:
      - eval_time: 21m
        alertname: JobsDie
        exp_alerts:
          - exp_labels: {severity: page, job: shop, instance: a, queue: default, job_name: shop.pay}
            exp_annotations:
              summary: One or more shop.pay jobs failed permanently in the last 15 minutes.
      - {eval_time: 37m, alertname: JobsDie, exp_alerts: []}
  - name: a job dies while the instance changes
    interval: 1m
    input_series:
      - series: pgjobs_up{job="shop", instance="a"}
        values: 1x19 stale
      - series: pgjobs_dead_jobs_total{job="shop", queue="default", job_name="shop.pay", instance="a"}
        values: 3x19 stale
      - series: pgjobs_up{job="shop", instance="b"}
        values: _x20 1x30
      - series: pgjobs_dead_jobs_total{job="shop", queue="default", job_name="shop.pay", instance="b"}
        values: _x20 4x30
    alert_rule_test:
      - eval_time: 21m
        alertname: JobsDie
        exp_alerts:
          - exp_labels: {severity: page, job: shop, instance: b, queue: default, job_name: shop.pay}
            exp_annotations:
              summary: One or more shop.pay jobs failed permanently in the last 15 minutes.
      - {eval_time: 37m, alertname: JobsDie, exp_alerts: []}
  - name: the first dead job of another shard
    interval: 1m
    input_series:
      - series: pgjobs_up{job="shop", shard="one"}
        values: 1x30
      - series: pgjobs_up{job="shop", shard="two"}
        values: 1x30
      - series: pgjobs_dead_jobs_total{job="shop", queue="default", job_name="shop.pay", shard="one"}
        values: 3x30
      - series: pgjobs_dead_jobs_total{job="shop", queue="default", job_name="shop.pay", shard="two"}
        values: _x20 1x10
    alert_rule_test:
      - eval_time: 21m
        alertname: JobsDie
        exp_alerts:
          - exp_labels: {severity: page, job: shop, shard: two, queue: default, job_name: shop.pay}
            exp_annotations:
              summary: One or more shop.pay jobs failed permanently in the last 15 minutes.
  - name: lost attempts count once, however many instances report them
    interval: 1m
    input_series:
      - series: pgjobs_lost_attempts_total{job="shop", queue="default", job_name="shop.pay", instance="a"}
        values: 0x9 6x10
      - series: pgjobs_lost_attempts_total{job="shop", queue="default", job_name="shop.pay", instance="b"}
        values: 0x9 6x10
    alert_rule_test:
      - {eval_time: 12m, alertname: WorkersDie, exp_alerts: []}
  - name: the first lost attempts of a job name count
    interval: 1m
    input_series:
      - series: pgjobs_up{job="shop"}
        values: 1x30
      - series: pgjobs_lost_attempts_total{job="shop", queue="default", job_name="shop.pay"}
        values: _x15 12x15
    alert_rule_test:
      - eval_time: 17m
        alertname: WorkersDie
        exp_alerts:
          - exp_labels: {severity: ticket, queue: default}
            exp_annotations:
              summary: Queue default lost 12 attempts in ten minutes to dead workers or expired leases.
      - {eval_time: 28m, alertname: WorkersDie, exp_alerts: []}
  - name: a receiver's breaker, first left out by the health check and then reported
    interval: 1m
    input_series:
      - {series: 'pgjobs_breaker_state{breaker="outbox/a", state="open"}', values: 1x9}
      - {series: 'pgjobs_breaker_info{breaker="outbox/a", reason="errors"}', values: 1x9}
      - {series: 'pgjobs_problem{kind="breaker", name="bank"}', values: 1x9}
      - {series: 'pgjobs_problem{kind="breaker", name="outbox/a"}', values: _x5 1x4}
    alert_rule_test:
      - {eval_time: 2m, alertname: BreakerNotClosed, exp_alerts: []}
      - eval_time: 7m
        alertname: BreakerNotClosed
        exp_alerts:
          - exp_labels: {severity: ticket, breaker: outbox/a, state: open, reason: errors}
            exp_annotations:
              summary: "Circuit breaker outbox/a is open: errors"
  - name: a breaker that is open on one of two shards
    interval: 1m
    input_series:
      - series: pgjobs_breaker_state{shard="one", breaker="bank", state="open"}
        values: 1x5
      - series: pgjobs_breaker_info{shard="one", breaker="bank", reason="errors"}
        values: 1x5
      - series: pgjobs_breaker_info{shard="two", breaker="bank", reason="recovered"}
        values: 1x5
    alert_rule_test:
      - eval_time: 2m
        alertname: BreakerNotClosed
        exp_alerts:
          - exp_labels: {severity: ticket, shard: one, breaker: bank, state: open, reason: errors}
            exp_annotations:
              summary: "Circuit breaker bank is open: errors"
  - name: autovacuum lags only where there are many dead rows and no recent vacuum
    interval: 1m
    input_series:
      - {series: 'pgjobs_table_rows{shard="never", state="dead"}', values: 50000x40}
      - {series: 'pgjobs_table_rows{shard="never", state="live"}', values: 100x40}
      - {series: 'pgjobs_table_rows{shard="busy", state="dead"}', values: 50000x40}
      - {series: 'pgjobs_table_rows{shard="busy", state="live"}', values: 100x40}
      - {series: 'pgjobs_vacuum_age_seconds{shard="busy"}', values: 30x40}
      - {series: 'pgjobs_table_rows{shard="large", state="dead"}', values: 50000x40}
      - {series: 'pgjobs_table_rows{shard="large", state="live"}', values: 1000000x40}
      - {series: 'pgjobs_transaction_id_age{shard="large"}', values: 600000000x40}
      - {series: 'pgjobs_replication_lag_seconds{shard="large", stage="replay"}', values: 120x40}
    alert_rule_test:
      - eval_time: 35m
        alertname: AutovacuumLags
        exp_alerts:
          - exp_labels: {severity: ticket, shard: never, state: dead}
            exp_annotations:
              summary: jobs_active has 50k dead rows, and autovacuum has not processed it.
      - eval_time: 35m
        alertname: TransactionIdsOld
        exp_alerts:
          - exp_labels: {severity: ticket, shard: large}
            exp_annotations:
              summary: The oldest transaction id is 600M transactions old. Writes stop at about 2.1 billion.
      - eval_time: 35m
        alertname: ReplicationLags
        exp_alerts:
          - exp_labels: {severity: ticket, shard: large, stage: replay}
            exp_annotations:
              summary: A standby is 2m 0s behind.
