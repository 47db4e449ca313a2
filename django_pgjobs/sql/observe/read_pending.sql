-- read_pending: count the pending jobs of a queue by name, with the top tenants for each.
--
-- queue  text
-- most   int   maximum number of pending jobs to read, in tenant order
--
-- Returns one row per job name; see PendingJobs for the columns.
-- Index   jobs_active_claim
WITH epochs AS MATERIALIZED (
    @claimable_epochs()
),
pending AS (
    SELECT found.job_name,
        found.tenant_id,
        found.scheduled_at
    FROM epochs
    CROSS JOIN LATERAL (
        SELECT jobs_active.job_name,
            jobs_active.tenant_id,
            jobs_active.scheduled_at
        FROM jobs_active
        WHERE jobs_active.epoch = epochs.epoch
            AND jobs_active.queue_name = %(queue)s::text
            AND jobs_active.status = 'pending'
        ORDER BY jobs_active.tenant_id
        LIMIT %(most)s::integer
    ) AS found
    LIMIT %(most)s::integer
),
counted AS (
    SELECT pending.job_name,
        pending.tenant_id,
        count(*) AS jobs,
        min(pending.scheduled_at) AS oldest
    FROM pending
    GROUP BY pending.job_name,
        pending.tenant_id
)
SELECT counted.job_name,
    sum(counted.jobs)::integer AS jobs,
    clock_timestamp() - min(counted.oldest) AS oldest_age,
    (array_agg(counted.tenant_id ORDER BY counted.jobs DESC, counted.tenant_id))[1:3] AS tenants,
    (array_agg(counted.jobs ORDER BY counted.jobs DESC, counted.tenant_id))[1:3] AS tenant_jobs
FROM counted
GROUP BY counted.job_name
ORDER BY sum(counted.jobs) DESC,
    counted.job_name
