-- resume_jobs: make suspended jobs pending, because what they wait for has happened.
--
-- ids    bigint[]
-- names  text[]    the wait of each job
--
-- A job is left alone unless its latest attempt was suspended at that wait.
--
-- Returns `queue_name` of each job that is now pending.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   pgjobs_steps_pkey, jobs_active_pkey
WITH locked AS MATERIALIZED (
    SELECT job.id
    FROM unnest(%(ids)s::bigint[], %(names)s::text[]) AS given (id, name)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = given.id
            AND jobs_active.status = 'retryable'
            AND jobs_active.claims = (
                SELECT step.claim
                FROM pgjobs_steps AS step
                WHERE step.job_id = given.id
                    AND step.name = given.name
                    AND step.finished_at IS NULL
            )
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
)
UPDATE jobs_active
SET status = 'pending',
    scheduled_at = least(jobs_active.scheduled_at, statement_timestamp()),
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch)
WHERE jobs_active.id = ANY (ARRAY(SELECT locked.id FROM locked))
RETURNING jobs_active.queue_name
