-- insert_message: store a message for an unfinished job, in the sender's transaction.
--
-- job_id   bigint
-- name     text
-- payload  text
--
-- The job's row is not locked, so that an open transaction doesn't hold up the job. The exception is a tenant that is
-- moving to another shard: the move either takes the message along, or this statement no longer finds the job.
--
-- A message after the deadline of its wait is refused, even if no worker has noticed the timeout yet. For one that races
-- the deadline, the primary key decides: see close_message.
--
-- Returns whether the message `is_accepted` (false if it is late or the name is taken); no row if the job is not here.
-- Locks   the new row, until commit. Waits for an open transaction that has sent the same message.
-- Index   jobs_active_pkey, pgjobs_steps_pkey, pgjobs_messages_pkey
WITH job AS MATERIALIZED (
    SELECT jobs_active.id,
        jobs_active.tenant_id
    FROM jobs_active
    WHERE jobs_active.id = %(job_id)s::bigint
        AND CASE
            WHEN EXISTS (SELECT FROM tenant_holds WHERE tenant_holds.tenant_id = jobs_active.tenant_id)
                THEN EXISTS (SELECT FROM jobs_active AS held WHERE held.id = %(job_id)s::bigint FOR KEY SHARE)
            ELSE true
        END
),
sent AS (
    INSERT INTO pgjobs_messages (job_id, tenant_id, sent_at, is_new, name, payload)
    SELECT job.id, job.tenant_id, statement_timestamp(), true, %(name)s::text, %(payload)s::text
    FROM job
    WHERE NOT EXISTS (
            SELECT FROM pgjobs_steps AS step
            WHERE step.job_id = %(job_id)s::bigint
                AND step.name = %(name)s::text
                AND step.kind = 'receive'
                AND step.deadline <= statement_timestamp()
        )
    ON CONFLICT DO NOTHING
    RETURNING job_id
)
SELECT EXISTS (SELECT FROM sent) AS is_accepted
FROM job
