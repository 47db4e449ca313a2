-- quotas/admit_jobs: count new jobs toward the quotas that apply to them, unless one would be exceeded.
--
-- tenant_ids  bigint[]    all arrays have one element per combination of tenant, queue and priority
-- queues      text[]
-- priorities  smallint[]
-- jobs        int[]       the number of jobs
--
-- Each backend has its own counter for each second, so producers never wait for each other. Uncommitted
-- enqueues of other sessions are invisible, so a quota can be exceeded by that many. Enqueues that roll back
-- do not count. The maintenance process counts pending jobs and backlogs, and a count that is more than a
-- minute old rejects nothing.
--
-- Returns the exceeded quotas: `quota_id`, `tenant_id`, `queue_name`, `most`, `exceeded` (rate, pending or backlog)
-- and `retry_after` (null if this many jobs at once can never fit). No rows means that all jobs are admitted.
-- Locks   this backend's counters, until commit.
-- Index   enqueue_quotas_tenant, enqueue_counts_pkey
WITH wanted AS MATERIALIZED (
    SELECT kind.tenant_id, kind.queue_name, kind.priority, kind.jobs
    FROM unnest(
        %(tenant_ids)s::bigint[],
        %(queues)s::text[],
        %(priorities)s::smallint[],
        %(jobs)s::integer[]
    ) AS kind (tenant_id, queue_name, priority, jobs)
),
matched AS MATERIALIZED (
    SELECT quota.id,
        sum(wanted.jobs) AS jobs
    FROM wanted
    CROSS JOIN LATERAL (
        SELECT enqueue_quotas.id, enqueue_quotas.queue_name, enqueue_quotas.below_priority
        FROM enqueue_quotas
        WHERE enqueue_quotas.tenant_id = wanted.tenant_id
        UNION ALL
        SELECT enqueue_quotas.id, enqueue_quotas.queue_name, enqueue_quotas.below_priority
        FROM enqueue_quotas
        WHERE enqueue_quotas.tenant_id IS NULL
    ) AS quota
    WHERE quota.queue_name IN ('', wanted.queue_name)
        AND coalesce(wanted.priority < quota.below_priority, true)
    GROUP BY quota.id
),
asked AS (
    SELECT quota.id,
        quota.tenant_id,
        quota.queue_name,
        quota.max_enqueue_per_minute,
        quota.max_pending_jobs,
        quota.max_backlog,
        CASE WHEN quota.counted_at > statement_timestamp() - interval '1 minute' THEN quota.pending_jobs END AS pending_jobs,
        CASE WHEN quota.backlog_counted_at > statement_timestamp() - interval '1 minute' THEN quota.backlog END AS backlog,
        matched.jobs
    FROM matched
    JOIN enqueue_quotas AS quota ON quota.id = matched.id
    UNION ALL
    -- The rate in tenant_config is a quota too. The sign bit keeps its counters separate.
    SELECT config.tenant_id | (1::bigint << 63),
        config.tenant_id,
        '',
        config.max_enqueue_per_minute,
        NULL,
        NULL,
        NULL,
        NULL,
        sum(wanted.jobs)
    FROM wanted
    JOIN tenant_config AS config ON config.tenant_id = wanted.tenant_id
    WHERE config.max_enqueue_per_minute IS NOT NULL
    GROUP BY config.tenant_id
),
judged AS MATERIALIZED (
    SELECT quota.id,
        quota.tenant_id,
        quota.queue_name,
        quota.max_enqueue_per_minute,
        quota.max_pending_jobs,
        quota.max_backlog,
        quota.jobs,
        CASE
            WHEN coalesce(used.jobs, 0) + quota.jobs > quota.max_enqueue_per_minute THEN 'rate'
            WHEN quota.pending_jobs + quota.jobs > quota.max_pending_jobs THEN 'pending'
            WHEN quota.backlog + quota.jobs > quota.max_backlog THEN 'backlog'
        END AS exceeded
    FROM asked AS quota
    LEFT JOIN LATERAL (
        SELECT sum(enqueue_counts.jobs) AS jobs
        FROM enqueue_counts
        WHERE quota.max_enqueue_per_minute IS NOT NULL
            AND enqueue_counts.quota_id = quota.id
            AND enqueue_counts.counted_at > statement_timestamp() - interval '1 minute'
    ) AS used ON true
),
counted AS (
    INSERT INTO enqueue_counts AS own (quota_id, counted_at, backend, jobs)
    SELECT judged.id,
        date_trunc('second', statement_timestamp()),
        pg_backend_pid(),
        judged.jobs
    FROM judged
    WHERE judged.max_enqueue_per_minute IS NOT NULL
        AND NOT EXISTS (SELECT FROM judged AS refused WHERE refused.exceeded IS NOT NULL)
    ON CONFLICT (quota_id, counted_at, backend) DO UPDATE
    SET jobs = own.jobs + excluded.jobs
)
SELECT judged.id AS quota_id,
    judged.tenant_id,
    judged.queue_name,
    CASE judged.exceeded
        WHEN 'rate' THEN judged.max_enqueue_per_minute
        WHEN 'pending' THEN judged.max_pending_jobs
        ELSE judged.max_backlog
    END AS most,
    judged.exceeded,
    CASE
        WHEN judged.jobs > least(judged.max_enqueue_per_minute, judged.max_pending_jobs, judged.max_backlog) THEN NULL
        WHEN judged.exceeded = 'rate' THEN (
            -- The time until enough of the oldest counts have left the one-minute window.
            SELECT min(aging.counted_at) + interval '61 seconds' - statement_timestamp()
            FROM (
                SELECT enqueue_counts.counted_at,
                    sum(sum(enqueue_counts.jobs)) OVER (ORDER BY enqueue_counts.counted_at DESC) - sum(enqueue_counts.jobs) AS later
                FROM enqueue_counts
                WHERE enqueue_counts.quota_id = judged.id
                    AND enqueue_counts.counted_at > statement_timestamp() - interval '1 minute'
                GROUP BY enqueue_counts.counted_at
            ) AS aging
            WHERE aging.later + judged.jobs <= judged.max_enqueue_per_minute
        )
        ELSE interval '5 seconds'
    END AS retry_after
FROM judged
WHERE judged.exceeded IS NOT NULL
ORDER BY judged.id


-- quotas/count_pending_jobs: count the pending jobs of up to `limit` quotas, each up to its max_pending_jobs.
--
-- limit  int  at least 1
--
-- Quotas with the oldest counts come first. As in count_pending, kept epochs are ignored: if a backlog
-- grows while vacuum is held back, its oldest jobs are not counted.
--
-- Returns `id` of each.
-- Locks   enqueue_quotas rows, SKIP LOCKED, until commit.
-- Index   jobs_active_claim
WITH RECURSIVE live AS (
    @live_queues()
),
due AS MATERIALIZED (
    SELECT enqueue_quotas.id,
        enqueue_quotas.tenant_id,
        enqueue_quotas.queue_name,
        enqueue_quotas.max_pending_jobs
    FROM enqueue_quotas
    WHERE enqueue_quotas.max_pending_jobs IS NOT NULL
        AND coalesce(enqueue_quotas.counted_at <= clock_timestamp() - interval '500 milliseconds', true)
    ORDER BY enqueue_quotas.counted_at NULLS FIRST
    LIMIT %(limit)s::integer
    FOR NO KEY UPDATE SKIP LOCKED
),
counted AS MATERIALIZED (
    SELECT due.id,
        count(pending.epoch)::integer AS jobs
    FROM due
    LEFT JOIN LATERAL (
        SELECT live.epoch
        FROM live
        CROSS JOIN LATERAL (
            (
                SELECT job.epoch
                FROM jobs_active AS job
                WHERE due.tenant_id IS NULL
                    AND job.epoch = live.epoch
                    AND job.queue_name = live.queue_name
                    AND job.status = 'pending'
                ORDER BY job.tenant_id
                LIMIT due.max_pending_jobs
            )
            UNION ALL
            (
                SELECT job.epoch
                FROM jobs_active AS job
                WHERE @is_pending_in(job, live.epoch, live.queue_name, due.tenant_id)
                ORDER BY job.claim_order
                LIMIT due.max_pending_jobs
            )
        ) AS job
        WHERE live.queue_name <> ''
            AND due.queue_name IN ('', live.queue_name)
        LIMIT due.max_pending_jobs
    ) AS pending ON true
    GROUP BY due.id
)
UPDATE enqueue_quotas
SET pending_jobs = counted.jobs,
    counted_at = clock_timestamp()
FROM counted
WHERE enqueue_quotas.id = counted.id
RETURNING enqueue_quotas.id


-- quotas/count_backlogs: count the backlog of each quota that has a max_backlog.
--
-- The backlog is every job that is due but not running, for whatever reason, and every job that is waiting
-- for a retry. No index covers them all, so this scans the table once, if any such quota exists.
--
-- Returns `id` of each quota.
-- Locks   enqueue_quotas rows, SKIP LOCKED, until commit.
WITH quotas AS MATERIALIZED (
    SELECT enqueue_quotas.id,
        enqueue_quotas.tenant_id,
        enqueue_quotas.queue_name
    FROM enqueue_quotas
    WHERE enqueue_quotas.max_backlog IS NOT NULL
    FOR NO KEY UPDATE SKIP LOCKED
),
-- For each tenant and queue, and for all tenants (null) and all queues (null) together.
backlogs AS MATERIALIZED (
    SELECT part.tenant_id,
        part.queue_name,
        sum(part.jobs) AS jobs
    FROM (
        SELECT job.tenant_id,
            job.queue_name,
            count(*) AS jobs
        FROM jobs_active AS job
        WHERE EXISTS (SELECT FROM quotas)
            AND job.status <> 'running'
            AND (job.scheduled_at <= statement_timestamp() OR job.status = 'failed')
        GROUP BY job.tenant_id, job.queue_name
    ) AS part
    GROUP BY CUBE (part.tenant_id, part.queue_name)
)
UPDATE enqueue_quotas
SET backlog = coalesce(backlogs.jobs, 0),
    backlog_counted_at = clock_timestamp()
FROM quotas
LEFT JOIN backlogs
    ON coalesce(backlogs.tenant_id::text, '') = coalesce(quotas.tenant_id::text, '')
        AND coalesce(backlogs.queue_name, '') = quotas.queue_name
WHERE enqueue_quotas.id = quotas.id
RETURNING enqueue_quotas.id


-- quotas/prune_counts: delete up to `limit` enqueue counts that have left the one-minute window.
--
-- limit  int  at least 1
--
-- Returns `quota_id` of each.
-- Locks   enqueue_counts rows, SKIP LOCKED, until commit.
-- Index   enqueue_counts_age
@prune_before(enqueue_counts, counted_at, statement_timestamp() - interval '2 minutes')
RETURNING enqueue_counts.quota_id


-- quotas/inspect_quota_tables: tell from the catalog what this role can learn about quotas.
--
-- This runs in the caller's transaction, so it must not fail if a table or a privilege is missing.
--
-- Returns `state`, which is one of:
--   empty     no quota exists;
--   denied    a quota may exist, but this role may not run admit_jobs;
--   hidden    a quota may exist that row-level security hides from this transaction;
--   readable  has_quotas has the answer.
-- Locks   nothing.
SELECT CASE
    WHEN tables.quotas IS NULL THEN 'empty'
    -- A table without pages has never had a row, or was vacuumed after its last one.
    WHEN pg_relation_size(tables.quotas) + pg_relation_size(tables.tenants) = 0 THEN 'empty'
    WHEN (
        has_table_privilege(tables.quotas, 'SELECT')
        AND has_column_privilege(tables.tenants, 'tenant_id', 'SELECT')
        AND has_column_privilege(tables.tenants, 'max_enqueue_per_minute', 'SELECT')
        AND has_table_privilege(tables.counts, 'SELECT')
        AND has_table_privilege(tables.counts, 'INSERT')
        AND has_column_privilege(tables.counts, 'jobs', 'UPDATE')
    ) IS NOT TRUE THEN 'denied'
    WHEN row_security_active(tables.quotas) AND pg_relation_size(tables.quotas) > 0 THEN 'hidden'
    WHEN row_security_active(tables.tenants) AND pg_relation_size(tables.tenants) > 0 THEN 'hidden'
    ELSE 'readable'
END AS state
FROM (
    SELECT to_regclass('enqueue_quotas'), to_regclass('tenant_config'), to_regclass('enqueue_counts')
) AS tables (quotas, tenants, counts)


-- quotas/has_quotas: check whether any quota exists. The rate in tenant_config is one too.
--
-- Returns `has_quotas`.
-- Locks   nothing.
SELECT EXISTS (SELECT FROM enqueue_quotas)
    OR EXISTS (SELECT FROM tenant_config WHERE max_enqueue_per_minute IS NOT NULL) AS has_quotas
