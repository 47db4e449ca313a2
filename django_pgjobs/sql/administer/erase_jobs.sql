-- erase_jobs: remove all potentially personal data from finished jobs and their related rows.
--
-- ids  bigint[]
--
-- The job's name, timestamps, attempt count and status are kept. The payload is marked as erased, so that
-- a redrive skips the job. So is a result, or it would read as None.
--
-- Returns the number of `jobs`.
-- Locks   their rows, until commit.
-- Index   jobs_completed_pkey, in every partition
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.completed_at
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT jobs_completed.id,
            jobs_completed.completed_at
        FROM jobs_completed
        WHERE jobs_completed.id = wanted.id
        LIMIT 1
    ) AS job
),
jobs AS (
    UPDATE jobs_completed
    SET payload = '{"$erased": true}',
        result = CASE WHEN jobs_completed.result <> 'null' THEN @ERASED_RESULT END,
        -- The names of its files stay until those are deleted, so that a later erasure can finish.
        meta = nullif(
            jsonb_build_object('kept_files', coalesce(
                jobs_completed.meta -> 'kept_files',
                jsonb_path_query_array(jobs_completed.payload, '$.*."$file"[0] ? (@ like_regex "^pgjobs/[0-9a-f/-]+[.]json$")')
            )),
            '{"kept_files": []}'
        ),
        idempotency_key = NULL,
        group_key = NULL,
        error_message = NULL,
        cause_gate = NULL,
        log = NULL
    FROM found
    WHERE jobs_completed.id = ANY (ARRAY(SELECT found.id FROM found))
        AND jobs_completed.id = found.id
        AND jobs_completed.completed_at = found.completed_at
    RETURNING jobs_completed.id,
        jobs_completed.batch_id
),
keys AS (@delete_for_jobs(job_keys, %(ids)s::bigint[])),
gone_@PART AS (@delete_for_jobs(@PART, %(ids)s::bigint[])),
places AS (@delete_for_jobs(job_places, %(ids)s::bigint[])),
seats AS (@delete_for_jobs(job_seats, %(ids)s::bigint[])),
-- The copies of a job's result that were saved for its dependents.
results AS (
    UPDATE job_dependencies
    SET result = @ERASED_RESULT
    WHERE job_dependencies.parent_id = ANY (%(ids)s::bigint[])
        AND job_dependencies.result <> 'null'
),
outcomes AS (
    UPDATE pgjobs_batch_outcomes AS kept
    SET result = @ERASED_RESULT
    WHERE kept.job_id = ANY (%(ids)s::bigint[])
        AND kept.result <> 'null'
),
-- A job that has waited for these reads their outcomes again in its next attempt.
waits AS (
    UPDATE pgjobs_steps AS step
    SET result = NULL
    WHERE step.awaited_id = ANY (
            %(ids)s::bigint[] || ARRAY(
                SELECT jobs.batch_id
                FROM jobs
                UNION
                SELECT job_batches.id
                FROM job_batches
                CROSS JOIN jsonb_array_elements_text(job_batches.outsiders) AS outsider (id)
                WHERE job_batches.outsiders <> '[]'
                    AND outsider.id::bigint = ANY (%(ids)s::bigint[])
            )
        )
        AND step.job_id <> ALL (%(ids)s::bigint[])
        AND step.result IS NOT NULL
        AND NOT step.timed_out
),
reservations AS (@delete_for_jobs(pgjobs_reservations, %(ids)s::bigint[]))
SELECT count(*) AS jobs
FROM jobs
