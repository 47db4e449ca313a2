-- find_unfinished_jobs: search one batch of unfinished jobs for those that match a filter.
--
-- after_id    bigint       examine ids above this one
-- until_id    bigint       and up to this one
-- limit       int          the maximum number of rows to examine
-- job_name    text         null: any
-- queue       text         null: any
-- tenants     bigint[]     null: any
-- batch_id    bigint       null: any
-- status      job_status   null: any
-- since       timestamptz  enqueued at or after; null: at any time
-- until       timestamptz  enqueued before; null: at any time
--
-- This table has no indexes for these filters, because each would slow down every enqueue. So the search
-- pages through the primary key (keyset pagination).
--
-- Returns one row: the matching `ids` (ascending), their `tenants`, how many are `running`,
-- `last_id` (the last one examined, or null) and `examined` (the row count; below `limit` on the last page).
-- Index   jobs_active_pkey
WITH examined AS MATERIALIZED (
    SELECT jobs_active.id,
        jobs_active.job_name,
        jobs_active.queue_name,
        jobs_active.tenant_id,
        jobs_active.batch_id,
        jobs_active.status,
        jobs_active.created_at
    FROM jobs_active
    WHERE jobs_active.id > %(after_id)s::bigint
        AND jobs_active.id <= %(until_id)s::bigint
    ORDER BY jobs_active.id
    LIMIT %(limit)s::integer
),
matching AS MATERIALIZED (
    SELECT examined.id,
        examined.tenant_id,
        examined.status
    FROM examined
    WHERE @matches_unfinished_filter(examined)
)
SELECT ARRAY(SELECT matching.id FROM matching ORDER BY matching.id) AS ids,
    ARRAY(SELECT DISTINCT matching.tenant_id FROM matching) AS tenants,
    (SELECT count(*) FROM matching WHERE matching.status = 'running')::integer AS running,
    max(examined.id) AS last_id,
    count(*)::integer AS examined
FROM examined
