-- supersede_jobs: take the keys of jobs out of the unique index, for their successors, and block the jobs for good.
--
-- ids  bigint[]  locked by the caller
--
-- A running job is blocked when its attempt ends. An expired job is left to expire_jobs.
--
-- Returns nothing.
-- Locks   no further rows.
-- Index   jobs_active_pkey
WITH superseded AS (
    UPDATE jobs_active AS job
    SET idempotency_key = NULL,
        meta = coalesce(job.meta, '{}') || jsonb_strip_nulls(
            jsonb_build_object('former_key', @key_of(job), 'key_gate', @key_gate(job.tenant_id, job.job_name, @key_of(job)))
        ),
        (status, held_by) = (
            SELECT CASE WHEN state.is_left THEN job.status ELSE 'blocked' END,
                CASE WHEN state.is_left THEN job.held_by ELSE @superseded_gate() END
            FROM (SELECT job.status = 'running' OR @has_expired(job, clock_timestamp())) AS state (is_left)
        )
    WHERE job.id = ANY (%(ids)s::bigint[])
    RETURNING job.id,
        job.status,
        job.meta ->> 'key_gate' AS gate
)
INSERT INTO job_places (gate, job_id)
SELECT superseded.gate, superseded.id FROM superseded WHERE superseded.status IN ('running', 'blocked')
