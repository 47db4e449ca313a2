-- purge_jobs: delete jobs that are not running, with their attempts, cursors, steps, messages and output.
--
-- ids     bigint[]
-- since   timestamptz  these three are from read_lifetimes
-- until   timestamptz
-- recent  timestamptz
--
-- Each job's outcome is saved for its dependents and its batch, and an unfinished job counts as cancelled.
-- The maintenance process prunes the permits and group positions.
--
-- Returns `id` and `tenant_id` of each.
-- Locks   jobs_active and jobs_completed rows, SKIP LOCKED, and job_batches rows, ascending, until commit.
-- Index   jobs_active_pkey; jobs_completed_pkey and job_attempts_pkey
WITH unfinished AS MATERIALIZED (
    SELECT job.id,
        job.tenant_id,
        job.batch_id,
        job.job_name,
        job.group_key,
        job.key_gate
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.tenant_id,
            jobs_active.batch_id,
            jobs_active.job_name,
            jobs_active.group_key,
            jobs_active.meta ->> 'key_gate' AS key_gate
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
            AND jobs_active.status <> 'running'
            AND NOT @needs_handover(jobs_active)
        LIMIT 1
        FOR UPDATE SKIP LOCKED
    ) AS job
),
finished AS MATERIALIZED (
    SELECT @outcome_columns(job), job.key_gate
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT @outcome_columns(jobs_completed), jobs_completed.meta ->> 'key_gate' AS key_gate
        FROM jobs_completed
        WHERE jobs_completed.id = wanted.id
            AND @is_in_lifetimes(jobs_completed.completed_at)
        LIMIT 1
        FOR UPDATE SKIP LOCKED
    ) AS job
),
purged AS MATERIALIZED (
    SELECT unfinished.id, unfinished.tenant_id, unfinished.batch_id, unfinished.job_name,
        'cancelled' AS status, NULL AS fingerprint, NULL AS result
    FROM unfinished
    UNION ALL
    SELECT finished.id, finished.tenant_id, finished.batch_id, finished.job_name,
        finished.status, finished.fingerprint, finished.result
    FROM finished
),
gone_unfinished AS (
    DELETE FROM jobs_active
    USING unfinished
    WHERE @has_id(jobs_active, unfinished.id)
        AND jobs_active.status <> 'running'
),
gone_finished AS (
    DELETE FROM jobs_completed
    USING finished
    WHERE jobs_completed.id = ANY (ARRAY(SELECT finished.id FROM finished))
        AND jobs_completed.id = finished.id
        AND jobs_completed.completed_at = finished.completed_at
        AND @is_in_lifetimes(jobs_completed.completed_at)
),
gone_attempts AS (@delete_for_jobs(job_attempts, ARRAY(SELECT purged.id FROM purged)) AND @is_in_lifetimes(job_attempts.finished_at)),
gone_@PART AS (@delete_for_jobs(@PART, ARRAY(SELECT purged.id FROM purged))),
gone_dependencies AS (@delete_for_jobs(job_dependencies, ARRAY(SELECT purged.id FROM purged))),
batches AS MATERIALIZED (
    SELECT job_batches.id
    FROM job_batches
    WHERE job_batches.id = ANY (ARRAY(SELECT purged.batch_id FROM purged WHERE @has_failed(purged)))
    ORDER BY job_batches.id
    FOR NO KEY UPDATE
),
counted AS (
    UPDATE job_batches
    SET purged = job_batches.purged + (
        SELECT count(*) FROM purged WHERE purged.batch_id = job_batches.id AND @has_failed(purged)
    )
    WHERE job_batches.id = ANY (ARRAY(SELECT batches.id FROM batches))
),
opened AS (
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT held.gate
    FROM unfinished
    CROSS JOIN pgjobs_gates_of(unfinished.id, unfinished.tenant_id, unfinished.batch_id, unfinished.group_key) AS held
),
readers AS MATERIALIZED (
    SELECT job_batches.id,
        pgjobs_batch_has_reader(job_batches.id) AS has_reader
    FROM job_batches
    WHERE job_batches.id = ANY (ARRAY(SELECT purged.batch_id FROM purged))
),
outcomes AS (
    INSERT INTO pgjobs_batch_outcomes (batch_id, job_id, status, fingerprint, job_name, result)
    SELECT purged.batch_id,
        purged.id,
        purged.status,
        purged.fingerprint,
        purged.job_name,
        @saved_result(purged, readers.has_reader)
    FROM purged
    JOIN readers ON readers.id = purged.batch_id
    ON CONFLICT (batch_id, job_id) DO NOTHING
),
successors AS (
    @keep_successors(
        purged, job_places.gate = ANY (ARRAY(SELECT finished.key_gate FROM finished UNION SELECT unfinished.key_gate FROM unfinished))
    )
),
noted AS (
    UPDATE job_dependencies
    SET status = purged.status,
        fingerprint = purged.fingerprint,
        result = purged.result
    FROM purged
    WHERE job_dependencies.parent_id = purged.id
        AND job_dependencies.status IS NULL
        AND job_dependencies.job_id <> ALL (ARRAY(SELECT purged.id FROM purged))
)
SELECT purged.id,
    purged.tenant_id
FROM purged
