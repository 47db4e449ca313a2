-- list_steps: read the progress of a batch's steps, which are its jobs grouped by name.
--
-- batch_id  bigint
-- counted   int          read unfinished and finished members up to this number
-- since     timestamptz  a time before any member can have finished
--
-- Returns one row per step, in enqueue order; see StepRow for the columns. `waits_for` is that of its first job.
-- Index   jobs_active_batch, jobs_completed_batch, job_dependencies_pkey
WITH members AS MATERIALIZED (
    (
        SELECT jobs_active.id,
            jobs_active.job_name,
            jobs_active.tenant_id,
            jobs_active.status,
            jobs_active.started_at,
            NULL::timestamptz AS completed_at
        FROM jobs_active
        WHERE jobs_active.batch_id = %(batch_id)s::bigint
        LIMIT %(counted)s::integer
    )
    UNION ALL
    (
        SELECT jobs_completed.id,
            jobs_completed.job_name,
            jobs_completed.tenant_id,
            jobs_completed.status,
            jobs_completed.started_at,
            jobs_completed.completed_at
        FROM jobs_completed
        WHERE jobs_completed.batch_id = %(batch_id)s::bigint
            AND jobs_completed.completed_at > %(since)s::timestamptz
        LIMIT %(counted)s::integer
    )
),
steps AS (
    SELECT members.job_name,
        min(members.id) AS first_id,
        min(members.tenant_id) AS tenant_id,
        count(*) FILTER (WHERE members.status < 'running')::integer AS waiting,
        count(*) FILTER (WHERE members.status = 'running')::integer AS running,
        count(*) FILTER (WHERE members.status = 'completed')::integer AS completed,
        count(*) FILTER (WHERE members.status = 'dead')::integer AS dead,
        count(*) FILTER (WHERE members.status = 'cancelled')::integer AS cancelled,
        min(members.started_at) AS began_at,
        max(members.completed_at) AS ended_at
    FROM members
    GROUP BY members.job_name
)
SELECT steps.job_name,
    steps.waiting,
    steps.running,
    steps.completed,
    steps.dead,
    steps.cancelled,
    steps.began_at,
    steps.ended_at,
    steps.tenant_id,
    ARRAY(
        SELECT DISTINCT parent.job_name
        FROM job_dependencies
        JOIN members AS parent ON parent.id = job_dependencies.parent_id
        WHERE job_dependencies.job_id = steps.first_id
        ORDER BY parent.job_name
    ) AS waits_for
FROM steps
ORDER BY steps.first_id
