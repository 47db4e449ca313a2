-- count_pending_jobs: count the pending jobs of up to `limit` quotas, each up to its max_pending_jobs.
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
