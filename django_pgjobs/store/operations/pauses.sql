-- job_names/read_job_pauses: list the job names that are paused.
--
-- Returns `job_name`, `job_names` (with its former names), `paused_by`, `pause_reason`, `paused_for` and
-- `resumes_in` (null if it stays paused until it is resumed manually), sorted by name.
SELECT pause.job_name,
    pause.job_names,
    pause.paused_by,
    pause.pause_reason,
    clock_timestamp() - pause.paused_at AS paused_for,
    pause.paused_until - clock_timestamp() AS resumes_in
FROM pgjobs_job_pauses AS pause
ORDER BY pause.job_name


-- job_names/end_job_pauses: delete the pauses of job names that have expired.
--
-- Returns `job_name` of each. The caller unblocks their jobs with release_resumed_jobs.
-- Locks   pgjobs_job_pauses rows, SKIP LOCKED, until commit.
WITH due AS MATERIALIZED (
    SELECT pause.job_name
    FROM pgjobs_job_pauses AS pause
    WHERE @is_over(pause)
    FOR UPDATE SKIP LOCKED
),
resumed AS (
    DELETE FROM pgjobs_job_pauses AS pause
    USING due
    WHERE pause.job_name = due.job_name
),
recorded AS (
    @record_resumed('resume job', due.job_name)
)
SELECT due.job_name
FROM due


-- job_names/release_resumed_jobs: unblock up to `limit` jobs that are blocked by a pause that has ended.
--
-- limit  int  at least 1
--
-- Returns `queue_name` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_lines
WITH picked AS MATERIALIZED (
    SELECT job.ctid
    FROM (@resumed_gates()) AS lines
    CROSS JOIN LATERAL (
        SELECT jobs_active.ctid
        FROM jobs_active
        WHERE jobs_active.held_by = lines.gate
        ORDER BY jobs_active.tenant_id, jobs_active.claim_order, jobs_active.id
        LIMIT %(limit)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
    LIMIT %(limit)s::integer
)
UPDATE jobs_active
SET @unblock()
WHERE jobs_active.ctid = ANY (ARRAY(SELECT picked.ctid FROM picked))
    AND jobs_active.locked_at IS NULL
RETURNING jobs_active.queue_name


-- maintain/end_tenant_pauses: resume the tenants whose pause has expired, with the cap that they had.
--
-- A tenant that is being moved to another shard stays paused until the move has ended.
--
-- Returns `tenant_id` of each, as text.
-- Locks   tenant_config rows, SKIP LOCKED, until commit.
WITH due AS MATERIALIZED (
    SELECT config.tenant_id
    FROM tenant_config AS config
    WHERE @is_over(config)
        AND NOT EXISTS (SELECT FROM tenant_holds WHERE tenant_holds.tenant_id = config.tenant_id)
    FOR NO KEY UPDATE SKIP LOCKED
),
resumed AS (
    UPDATE tenant_config
    SET max_concurrent_jobs = tenant_config.cap_after_pause
    FROM due
    WHERE tenant_config.tenant_id = due.tenant_id
),
recorded AS (
    INSERT INTO admin_audit_log (actor, act, subject, tenants, reason)
    SELECT 'maintenance', 'resume tenant', due.tenant_id::text, ARRAY[due.tenant_id], 'Its pause has ended.' FROM due
)
SELECT due.tenant_id::text AS tenant_id
FROM due


-- job_names/extend_job_pauses: let each pause cover the names that its job has got since.
--
-- aliases  jsonb  see names_of
--
-- Returns nothing.
-- Locks   the pgjobs_job_pauses rows that change, waiting, until commit.
UPDATE pgjobs_job_pauses AS pause
SET job_names = pause.job_names || added.names
FROM (
    SELECT earlier.job_name, array_agg(known.name) AS names
    FROM pgjobs_job_pauses AS earlier
    CROSS JOIN LATERAL unnest(@names_of(earlier.job_name, %(aliases)s::jsonb)) AS known (name)
    WHERE known.name <> ALL (earlier.job_names)
        AND earlier.is_of_former_name IS NOT TRUE
    GROUP BY earlier.job_name
) AS added
WHERE pause.job_name = added.job_name AND added.names[1] <> ALL (pause.job_names)
