-- list_blockers: list the unfinished jobs that keep gates closed.
--
-- gates   text[]    values of held_by, without duplicates
-- most    int       maximum number of jobs per gate
-- target  interval  the target of a queue that sets none
--
-- These are the jobs that hold a limit's permits, a group's first job, a parent, or a batch's first members.
--
-- Returns one row per gate and job; see Blocker for the columns.
-- Index   jobs_active_pkey, jobs_active_batch, pgjobs_steps_pkey
SELECT asked.gate,
    job.id,
    job.job_name,
    job.queue_name,
    job.status::text AS status,
    job.held_by,
    job.locked_by,
    coalesce(
        statement_timestamp() - greatest(job.started_at, steps.finished_at)
            > coalesce(queue_config.target, %(target)s::interval) / 2,
        false
    ) AND NOT @is_waiting(job) AS has_lingered
FROM unnest(%(gates)s::text[]) AS asked (gate)
CROSS JOIN LATERAL (
    SELECT CASE WHEN @is_parent_gate(asked.gate) THEN @parent_of_gate(asked.gate) END AS id
) AS parent
CROSS JOIN LATERAL (
    (
        SELECT job_seats.job_id
        FROM job_seats
        WHERE job_seats.gate = asked.gate
            AND job_seats.fence_token = @token_of(job_seats.job_id)
        ORDER BY job_seats.fence_token
        LIMIT %(most)s::integer
    )
    UNION ALL
    SELECT next.job_id
    FROM pgjobs_next_of_group(asked.gate) AS next
    UNION ALL
    SELECT parent.id
    WHERE starts_with(asked.gate, @JOB_GATE)
    UNION ALL
    (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.batch_id = parent.id
            AND starts_with(asked.gate, @BATCH_GATE)
        ORDER BY jobs_active.batch_id, jobs_active.id
        LIMIT %(most)s::integer
    )
) AS found
CROSS JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.job_name,
        jobs_active.queue_name,
        jobs_active.status,
        jobs_active.held_by,
        jobs_active.locked_by,
        jobs_active.started_at,
        jobs_active.claims
    FROM jobs_active
    WHERE jobs_active.id = found.job_id
    LIMIT 1
) AS job
CROSS JOIN LATERAL (
    SELECT max(step.finished_at) AS finished_at
    FROM pgjobs_steps AS step
    WHERE step.job_id = job.id
) AS steps
LEFT JOIN queue_config ON queue_config.queue_name = job.queue_name
