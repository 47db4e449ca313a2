-- Everything except the jobs. Retrying jobs last failed within the past half hour.
INSERT INTO job_attempts (job_id, tenant_id, fence_token, started_at, finished_at, claim,
    generation, attempt, job_name, queue_name, worker_id, outcome, error_class, error_message,
    traceback, fingerprint, release)
SELECT id, tenant_id, 3 * id, at - interval '1 s', at, 1, 0, 1, job_name, queue_name,
    'jobs-1:4401:a1b2', 'failed', 'urllib.error.HTTPError', '503 Service Unavailable',
    E'  File "hooks/client.py", line 31, in post\n    urlopen(request)\n', 'e' || mod(id, 6), 'b41f9c2'
FROM jobs_active, LATERAL (SELECT now() - mod(id, 1801) * interval '1 s' AS at) AS failure
WHERE status = 'failed';

-- The first is unresponsive, the last is draining.
INSERT INTO job_workers (worker_id, hostname, pid, queues, concurrency, running, started_at,
    heartbeat_at, release, memory_bytes, is_draining)
SELECT 'jobs-1:' || pid || ':a1b2', 'jobs-1', pid, {queues}, 10, 4, now() - interval '2 days',
    now() + CASE pid WHEN 4400 THEN interval '-3 min' ELSE interval '1 h' END, 'b41f9c2', 3e8, pid = 4411
FROM generate_series(4400, 4411) AS pid;

INSERT INTO queue_config (queue_name, paused, paused_at, paused_by, pause_reason)
VALUES ('email', true, now() - interval '43 min', 'deploy', 'The templates are being migrated.');

INSERT INTO queue_minutes (minute, queue_name, completed, failed, started, pending)
SELECT date_trunc('minute', now()) - ago * interval '1 min', name, 200 + mod(ago * 37, 90), mod(ago, 7), 250, 0
FROM unnest({queues}::text[]) AS name, generate_series(0, least(1500, 60 * {days})) AS ago;

-- The release changed five hours ago, and has been slower since.
INSERT INTO pgjobs_job_periods (job_name, period, release, first_seen, completed, failed, dead, microseconds)
SELECT name, period, CASE WHEN ago < 10 THEN '2.1' ELSE '2.0' END, period, 6000 + mod(ago * 937, 2700),
    mod(ago, 7) * CASE WHEN ago < 10 THEN 200 ELSE 3 END, (ago = 2)::int, CASE WHEN ago < 10 THEN 3e9 ELSE 1e9 END
FROM unnest({names}::text[]) AS name, generate_series(0, 335) AS ago,
    date_bin('30 min', now() - ago * interval '30 min', '2020-01-01T00:00Z') AS period;

INSERT INTO pgjobs_job_pauses (job_name, job_names, paused_by, pause_reason, paused_until)
VALUES ('exports.jobs.export_orders', '{{exports.jobs.export_orders}}', 'anna', 'The bucket is full.', now() + interval '2 h');

INSERT INTO tenant_config (tenant_id, max_concurrent_jobs)
SELECT generate_series(1, 211, 10), 16;

INSERT INTO breakers (name, job_names, state, reason, retry_at, failure_ratio, minimum, period, cooldown, probes)
VALUES ('erp', ARRAY['hooks.jobs.send_webhook'], 'open', '48 of 50 failed.', now() + interval '1 h', 0.5, 20, '1 min', '1 h', 1),
    ('bank', ARRAY['billing.jobs.render_invoice'], 'closed', '', NULL, 0.5, 20, '1 min', '1 h', 1);

INSERT INTO limits (name, at_a_time) VALUES ('hooks', 2);

INSERT INTO job_batches (id, name, created_at)
SELECT 2 * {finished} + n, 'Import ' || n, now() - (1 - n * 10000.0 / {finished}) * {days} * interval '24 h'
FROM generate_series(0, {finished} / 10000) AS n;

-- The last one is paused.
INSERT INTO cron_schedules (id, name, job_name, cron_expression, timezone, next_run_at, last_job_id, enabled)
SELECT n, 'report-' || n, 'tests.noop', n || ' * * * *', 'Europe/Vienna', now() + n * interval '1 h', {finished} - n, n < 6
FROM generate_series(1, 6) AS n;

-- Tenant 200 has a schedule, a quota and a webhook.
UPDATE cron_schedules SET tenant_id = 200 WHERE id = 2;
INSERT INTO enqueue_quotas (tenant_id, max_backlog) VALUES (200, 50000);
UPDATE jobs_completed
SET job_name = 'django_pgjobs.outbox.send',
    payload = jsonb_build_object('type', 'orders.placed', 'host', 'hooks.customer.example', 'target', 'hooks')
WHERE id = (SELECT max(id) FROM jobs_completed WHERE tenant_id = 200);

INSERT INTO cron_runs (schedule_id, slot_at, recorded_at, job_id)
SELECT 1 + mod(id, 6), created_at, created_at, id FROM jobs_completed WHERE id > {finished} - 600;

INSERT INTO admin_audit_log (actor, act, subject, reason)
SELECT 'anna', 'pause queue', ({queues}::text[])[1 + mod(n, 6)], 'A release.'
FROM generate_series(1, {finished} / 100) AS n;

-- An operator is looking at the stack and log of one running job.
UPDATE jobs_active
SET inspect_until = now() + interval '1 h',
    inspection = jsonb_build_object('fence_token', fence_token, 'taken_at', now(),
        'stack', E'  File "billing/client.py", line 31, in post\n    urlopen(request)\n',
        '$log', 'INFO billing.client: POST https://bank.example/' || repeat('v2/transfers/', 20))
WHERE id = {finished} + 30;

-- A chain outside any batch: two jobs follow the first, and the last follows both.
UPDATE jobs_active SET batch_id = id WHERE id - {finished} BETWEEN 56 AND 59;
INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants)
SELECT {finished} + job, {finished} + parent, false, 'success'
FROM (VALUES (57, 56), (58, 56), (59, 57), (59, 58)) AS chain (job, parent);

-- A snoozed job is waiting for a message, and a dead one has timed out waiting for it.
INSERT INTO pgjobs_steps (job_id, tenant_id, claim, position, name, kind, started_at, finished_at, deadline, timed_out, result)
SELECT id, tenant_id, claims, position, name, kind, created_at, CASE WHEN is_over THEN created_at + took END,
    CASE WHEN kind = 'receive' THEN scheduled_at END, is_over AND kind = 'receive', CASE WHEN is_over THEN result END
FROM (
        SELECT id, tenant_id, claims, created_at, scheduled_at, 3 AS reached FROM jobs_active WHERE id = {finished} + 54
        UNION ALL
        SELECT id, tenant_id, claims, created_at, scheduled_at, 5 FROM jobs_completed WHERE id = 199
    ) AS job,
    (
        VALUES (1, 'open case', 'step', interval '40 ms', '{{"url": "https://bank.example/' || repeat('cases/', 20) || '"}}'),
            (2, 'cooling-off period', 'sleep', '1 min', 'null'),
            (3, 'decision', 'receive', '3 min', 'null'),
            (4, 'pay', 'step', '2 s', '"PAY-1042"')
    ) AS step (position, name, kind, took, result),
    LATERAL (SELECT position < reached AS is_over) AS progress
WHERE position <= reached;
