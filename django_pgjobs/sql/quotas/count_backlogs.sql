-- count_backlogs: count the backlog of each quota that has a max_backlog.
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
