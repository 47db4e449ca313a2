-- Finished jobs, spread evenly up to now. One in 199 died of one of 12 errors. The first 1,000 of
-- every 10,000 form a batch.
INSERT INTO jobs_completed (id, tenant_id, created_at, scheduled_at, started_at, locked_at,
    completed_at, status, attempt, max_attempts, claims, generation, priority, payload_version,
    job_name, queue_name, locked_by, batch_id, error_class, error_message, fingerprint, payload)
SELECT n, 1 + mod(n, 211), at - interval '9 s', at - interval '9 s', at - interval '2 s',
    at - interval '2 s', at,
    CASE WHEN is_dead THEN 'dead'::job_status WHEN mod(n, 997) = 0 THEN 'cancelled' ELSE 'completed' END,
    CASE WHEN is_dead THEN 3 ELSE 1 END, 3, CASE WHEN is_dead THEN 3 ELSE 1 END, 0, 0, 1,
    ({names}::text[])[1 + mod(n, 6)], ({queues}::text[])[1 + mod(n, 6)], 'jobs-1:4401:a1b2',
    CASE WHEN mod(n, 10000) < 1000 THEN 2 * {finished} + n / 10000 END,
    CASE WHEN is_dead THEN 'builtins.KeyError' END,
    CASE WHEN is_dead THEN '''vat_identification_number_of_the_customer''' END,
    CASE WHEN is_dead THEN 'f' || mod(n, 12) END,
    jsonb_build_object('order_id', n)
FROM (
    SELECT n, now() - ({finished} - n) * ({days} * interval '24 h' / {finished}) AS at,
        mod(n, 199) = 0 AS is_dead
    FROM (SELECT generate_series(1, {finished}) AS n) AS numbers
    OFFSET 0
) AS jobs;

INSERT INTO job_attempts (job_id, tenant_id, fence_token, started_at, finished_at, claim,
    generation, attempt, job_name, queue_name, worker_id, outcome, error_class, error_message,
    traceback, fingerprint, release)
SELECT id, tenant_id, 3 * id + claim, locked_at, completed_at, claim, 0, claim, job_name,
    queue_name, locked_by, 'failed', error_class, error_message,
    E'  File "billing/invoices.py", line 88, in render\n    vat = customer.data[key]\n',
    fingerprint, 'b41f9c2'
FROM jobs_completed, generate_series(1, 3) AS claim
WHERE status = 'dead';

-- Unfinished jobs, a tenth as many. The first 50 are running, and 80% of the rest are pending.
-- The first 4,000 are the rest of the newest batches.
INSERT INTO jobs_active (id, epoch, tenant_id, created_at, scheduled_at, status, attempt, claims,
    job_name, queue_name, batch_id, held_by, payload, progress, fence_token, locked_by, locked_at,
    lease_expires)
SELECT {finished} + n, 1, 1 + mod(n, 211), now() - interval '43 min',
    now() + n * interval '1 ms'
        + CASE WHEN status < 'blocked' THEN interval '1 day' ELSE interval '-43 min' END,
    status, (status IN ('running', 'failed'))::int, (status IN ('running', 'failed'))::int,
    ({names}::text[])[1 + mod(n, 6)], ({queues}::text[])[1 + mod(n, 6)],
    CASE WHEN n <= 4000 THEN 2 * {finished} + greatest(0, ({finished} - 1) / 10000 - n / 1001) END,
    CASE mod(n, 100) WHEN 51 THEN 'breaker erp' WHEN 52 THEN 'limit hooks/' || mod(n, 37) END,
    jsonb_build_object('order_id', {finished} + n),
    CASE WHEN n <= 50 THEN jsonb_build_object('current', n, 'total', 60) END,
    CASE WHEN n <= 50 THEN n END,
    CASE WHEN n <= 50 THEN 'jobs-1:' || 4400 + mod(n, 12) || ':a1b2' END,
    CASE WHEN n <= 50 THEN now() - n * interval '1 s' END,
    CASE WHEN n <= 50 THEN now() + interval '1 h' END
FROM (
    SELECT n, CASE WHEN n <= 50 THEN 'running'::job_status
        WHEN mod(n, 100) IN (51, 52) THEN 'blocked'
        WHEN mod(n, 100) = 53 THEN 'failed'
        WHEN mod(n, 100) = 54 THEN 'retryable'
        WHEN mod(n, 100) BETWEEN 55 AND 70 THEN 'scheduled'
        ELSE 'pending' END AS status
    FROM generate_series(1, {finished} / 10) AS n
) AS jobs;

SELECT setval('jobs_id', greatest(nextval('jobs_id'), 3 * {finished}));
