-- resume_jobs: make suspended jobs pending, because what they wait for has happened.
--
-- ids    bigint[]
-- names  text[]    the wait of each job, or the name of a message that it receives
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
            AND (
                SELECT true
                FROM pgjobs_steps AS step
                WHERE @is_current_wait(step, jobs_active)
                    AND (step.name = given.name OR @is_resumed_by(step, given.name))
                LIMIT 1
            )
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
)
@resume(ARRAY(SELECT locked.id FROM locked))
