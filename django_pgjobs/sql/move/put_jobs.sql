-- put_jobs: insert the rows that take_jobs removed from another shard, with the same ids.
--
-- active        text[]  rows of jobs_active
-- completed     text[]  of jobs_completed
-- attempts      text[]  of job_attempts
-- cursors       text[]  of job_cursors
-- dependencies  text[]  of job_dependencies
-- outcomes      text[]  of pgjobs_batch_outcomes
-- batches       text[]  of job_batches
--
-- Returns `id` of each job that lost its idempotency key because a job on this shard already holds it.
-- Locks   only new rows.
WITH arrived AS MATERIALIZED (
    SELECT job,
        @is_parent_gate(job.held_by) AS has_parents,
        EXISTS (
            SELECT FROM jobs_active AS holder
            WHERE holder.tenant_id = job.tenant_id
                AND holder.job_name = job.job_name
                AND holder.idempotency_key = job.idempotency_key
        ) AS is_twin
    FROM unnest(%(active)s::text[]) AS given, jsonb_populate_record(NULL::jobs_active, given::jsonb) AS job
),
-- A job's parent may have finished just before the move.
noted AS (
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT DISTINCT (job).held_by FROM arrived WHERE arrived.has_parents
),
-- Limits, groups and breakers are checked again when a job is claimed here. Due jobs become pending
-- immediately, because the stager's scan may start after their due time.
active AS (
    INSERT INTO jobs_active (@MOVED, epoch, idempotency_key, held_by, status)
    SELECT (job).@MOVED,
        (SELECT jobs_epoch.last_value FROM jobs_epoch),
        CASE WHEN NOT arrived.is_twin THEN (job).idempotency_key END,
        CASE WHEN arrived.has_parents THEN (job).held_by END,
        CASE
            WHEN arrived.has_parents THEN 'blocked'
            WHEN (job).scheduled_at <= statement_timestamp() THEN 'pending'
            WHEN (job).status = 'blocked' THEN 'retryable'
            ELSE (job).status
        END
    FROM arrived
),
completed AS (@put_rows(jobs_completed, %(completed)s::text[])),
attempts AS (@put_rows(job_attempts, %(attempts)s::text[])),
-- Reset the fencing token, because this shard's tokens may be lower than the other shard's.
cursors AS (
    INSERT INTO job_cursors (job_id, fence_token, cursor, after_step)
    SELECT kept.job_id, 0, kept.cursor, kept.after_step
    FROM @taken_rows(job_cursors, %(cursors)s::text[])
),
dependencies AS (@put_rows(job_dependencies, %(dependencies)s::text[])),
outcomes AS (@put_rows(pgjobs_batch_outcomes, %(outcomes)s::text[])),
batches AS (@put_rows(job_batches, %(batches)s::text[]))
SELECT (job).id
FROM arrived
WHERE arrived.is_twin
