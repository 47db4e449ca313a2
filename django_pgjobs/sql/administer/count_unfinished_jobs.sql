-- count_unfinished_jobs: count the unfinished jobs that match a filter, by whatever plan is fastest.
--
-- limit     int          stop counting here
-- samples   int          the number of ids to return
-- job_name  text         null: any
-- queue     text         null: any
-- tenants   bigint[]     null: any
-- batch_id  bigint       null: any
-- status    job_status   null: any
-- since     timestamptz  enqueued at or after; null: at any time
-- until     timestamptz  enqueued before; null: at any time
--
-- If no index fits, this scans the whole table. That is several times faster than paging through it with
-- find_unfinished_jobs, but unbounded, so run it under a statement timeout.
--
-- Returns one row: `jobs`, `tenants` (how many), `running` and `samples` (some ids, descending).
-- Index   jobs_active_claim, jobs_active_waiting, jobs_active_batch or none
WITH found AS (
    SELECT job.id,
        job.tenant_id,
        -- Avoids reading the column if the status is given, so pending jobs need only an index-only scan.
        coalesce(%(status)s::job_status, job.status) = 'running' AS is_running
    FROM jobs_active AS job
    WHERE @matches_unfinished_filter(job)
    LIMIT %(limit)s::integer
),
-- Hash aggregation: count(DISTINCT) and an ordered aggregate would each sort all rows.
by_tenant AS MATERIALIZED (
    SELECT count(*) AS jobs,
        count(*) FILTER (WHERE found.is_running) AS running,
        (array_agg(found.id))[:%(samples)s::integer] AS samples
    FROM found
    GROUP BY found.tenant_id
)
SELECT coalesce(sum(by_tenant.jobs), 0)::integer AS jobs,
    count(*)::integer AS tenants,
    coalesce(sum(by_tenant.running), 0)::integer AS running,
    ARRAY(
        SELECT unnest(by_tenant.samples) AS id FROM by_tenant ORDER BY id DESC LIMIT %(samples)s::integer
    ) AS samples
FROM by_tenant
