-- save_step: record that a step has finished or failed, or that a wait is over.
--
-- job_id       bigint
-- fence_token  bigint    of the attempt
-- name         text
-- kind         text
-- position     int
-- duration     interval  how long the step ran
-- timed_out    boolean
-- result       text      null if the step is to run again
-- error        text
-- retries      int
-- backoff      interval  until its next try, or null
-- message      text      the message that a wait has received
--
-- The job's cursor is the fence, as in save_cursor: the next attempt takes it over before it reads the steps, so it
-- either waits for this transaction or makes this statement fail. A result is never overwritten.
--
-- Returns `cancel_requested`, `has_failures` (see reset_attempts) and `keeps_snapshot` (see hold_job), or no
-- row if the lease is lost.
-- Locks   the rows of job_cursors and pgjobs_steps, until commit.
-- Index   jobs_active_pkey, job_cursors_pkey, pgjobs_steps_pkey
WITH job AS MATERIALIZED (
    SELECT jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.fence_token,
        jobs_active.claims,
        jobs_active.cancel_requested,
        jobs_active.attempt > 1 OR jobs_active.losses > 0 AS has_failures
    FROM jobs_active
    WHERE jobs_active.id = %(job_id)s::bigint
        AND jobs_active.fence_token = %(fence_token)s::bigint
),
owned AS (@own_cursor()),
saved AS (
    INSERT INTO pgjobs_steps AS step (
        job_id, tenant_id, claim, name, kind, position, started_at, finished_at, timed_out, result, error, retries, deadline
    )
    SELECT job.id,
        job.tenant_id,
        job.claims,
        %(name)s::text,
        %(kind)s::text,
        %(position)s::integer,
        statement_timestamp() - %(duration)s::interval,
        statement_timestamp(),
        %(timed_out)s::boolean,
        %(result)s::text,
        %(error)s::text,
        %(retries)s::integer,
        statement_timestamp() + %(backoff)s::interval
    FROM job, owned
    ON CONFLICT (job_id, name) DO UPDATE
    SET claim = excluded.claim,
        finished_at = excluded.finished_at,
        timed_out = excluded.timed_out,
        is_watched = false,
        result = excluded.result,
        error = excluded.error,
        retries = excluded.retries,
        deadline = CASE step.kind WHEN 'step' THEN excluded.deadline ELSE step.deadline END,
        message = %(message)s::text
    WHERE step.result IS NULL
        -- The attempt repeats a write whose response was lost.
        OR (step.claim, step.result) = (excluded.claim, excluded.result)
    RETURNING step.job_id
)
SELECT job.cancel_requested,
    job.has_failures,
    @keeps_snapshot() AS keeps_snapshot
FROM job, saved
