-- maintain/list_finished_names: list the job names in the history, in ascending order.
--
-- after_name  text  only the names after this one
-- limit       int   at least 1
--
-- Returns each `job_name`.
-- Index   jobs_completed_job, in every partition

-- Loose index scan: from each name to the next.
WITH RECURSIVE names AS (
    SELECT %(after_name)s::text AS job_name, 0 AS step
    UNION ALL
    SELECT next.job_name, names.step + 1
    FROM names
    CROSS JOIN LATERAL @next_value(jobs_completed, job_name, names.job_name) AS next
    WHERE names.step < %(limit)s::integer
)
SELECT names.job_name
FROM names
WHERE names.step > 0
ORDER BY names.step


-- maintain/keep_runs: save what schedules, redrives and the health check need to know of finished jobs.
--
-- ids   bigint[]  locked by this transaction, which deletes them next
-- most  int       keep the times of this many successes per job name
--
-- Returns `batch_id`, `id` and `completed_at` of those that are in a batch, for date_outcomes.
-- Locks   cron_runs and pgjobs_run_times rows, SKIP LOCKED, until commit.
-- Index   jobs_completed_pkey, cron_runs_recorded, job_dependencies_pkey, pgjobs_run_times_pkey
WITH ended AS MATERIALIZED (
    SELECT job.id, job.batch_id, job.job_name, job.status, job.generation, job.created_at, job.started_at, job.locked_at, job.completed_at
    FROM @finished_rows(%(ids)s::bigint[]) AS job
),
-- cron_runs has no index on job_id. But one statement writes a run and its job, so the job's created_at finds the run.
runs AS MATERIALIZED (
    SELECT run.schedule_id, run.slot_at, ended.status, ended.completed_at - ended.locked_at AS took
    FROM ended
    CROSS JOIN LATERAL (
        SELECT cron_runs.schedule_id, cron_runs.slot_at
        FROM cron_runs
        WHERE cron_runs.recorded_at = ended.created_at
            AND cron_runs.job_id = ended.id
        LIMIT 1
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS run
),
noted AS (
    UPDATE cron_runs
    SET status = runs.status,
        took = runs.took
    FROM runs
    WHERE cron_runs.schedule_id = runs.schedule_id
        AND cron_runs.slot_at = runs.slot_at
),
recovered AS (
    INSERT INTO pgjobs_recoveries (failed_id, job_id, completed_at)
    SELECT ended.id, ended.id, ended.completed_at
    FROM ended
    WHERE ended.status = 'completed'
        AND ended.generation > 0
    UNION ALL
    SELECT edge.parent_id, ended.id, ended.completed_at
    FROM ended
    CROSS JOIN LATERAL (
        SELECT job_dependencies.parent_id
        FROM job_dependencies
        WHERE job_dependencies.job_id = ended.id
            AND job_dependencies.wants = 'failure'
            -- Leave out on_failure hooks, whose dependencies have a status.
            AND job_dependencies.status IS NULL
        OFFSET 0
    ) AS edge
    WHERE ended.started_at IS NOT NULL
    ON CONFLICT (failed_id, job_id) DO NOTHING
),
-- This selects all columns, because the planner expects few rows, so a join back to `ended` would compare each pair.
ranked AS MATERIALIZED (
    SELECT success.job_name, success.id, success.started_at, success.locked_at, success.completed_at, success.is_new,
        row_number() OVER (PARTITION BY success.job_name ORDER BY success.completed_at DESC, success.id DESC) AS place
    FROM (
        SELECT ended.job_name, ended.id, ended.started_at, ended.locked_at, ended.completed_at, true AS is_new
        FROM ended
        WHERE ended.status = 'completed'
        UNION ALL
        SELECT kept.job_name, kept.job_id, kept.started_at, kept.locked_at, kept.completed_at, false
        FROM pgjobs_run_times AS kept
        WHERE kept.job_name = ANY (ARRAY(SELECT DISTINCT ended.job_name FROM ended))
    ) AS success
),
displaced AS MATERIALIZED (
    DELETE FROM pgjobs_run_times
    WHERE pgjobs_run_times.ctid = ANY (ARRAY(
        SELECT old.ctid
        FROM ranked
        CROSS JOIN LATERAL (
            SELECT kept.ctid
            FROM pgjobs_run_times AS kept
            WHERE kept.job_name = ranked.job_name
                AND kept.job_id = ranked.id
            FOR UPDATE SKIP LOCKED
        ) AS old
        WHERE ranked.place > %(most)s::integer
            AND NOT ranked.is_new
    ))
),
timed AS (
    INSERT INTO pgjobs_run_times (job_name, job_id, started_at, locked_at, completed_at)
    SELECT ranked.job_name, ranked.id, ranked.started_at, ranked.locked_at, ranked.completed_at
    FROM ranked
    WHERE ranked.place <= %(most)s::integer
        AND ranked.is_new
    ON CONFLICT (job_name, job_id) DO NOTHING
)
SELECT ended.batch_id,
    ended.id,
    ended.completed_at
FROM ended
WHERE ended.batch_id IS NOT NULL


-- maintain/date_outcomes: add the finish times to the outcomes that purge_jobs has just saved for batches.
--
-- batch_ids  bigint[]
-- ids        bigint[]       all arrays have the same length
-- times      timestamptz[]
--
-- Not part of purge_jobs, because only a job that was deleted early gets its time.
--
-- Returns nothing.
-- Locks   pgjobs_batch_outcomes rows, which this transaction has usually written, until commit.
-- Index   pgjobs_batch_outcomes_pkey
UPDATE pgjobs_batch_outcomes AS kept
SET completed_at = given.completed_at
FROM unnest(%(batch_ids)s::bigint[], %(ids)s::bigint[], %(times)s::timestamptz[]) AS given (batch_id, id, completed_at)
WHERE kept.batch_id = given.batch_id
    AND kept.job_id = given.id


-- administer/list_deleted_fallbacks: list the fallbacks of jobs and batches that had started, and were deleted early.
--
-- ids  bigint[]  the jobs and batches
--
-- Returns `failed_id` and `job_id` of each.
-- Index   pgjobs_recoveries_pkey
SELECT recovery.failed_id,
    recovery.job_id
FROM pgjobs_recoveries AS recovery
WHERE recovery.failed_id = ANY (%(ids)s::bigint[])
    AND recovery.job_id <> recovery.failed_id


-- maintain/prune_kept_runs: delete the run times and recoveries of jobs that finished before the retention period.
--
-- retention  interval  how long history is kept
-- limit      int       of each; at least 1
--
-- Returns nothing.
-- Locks   the rows, SKIP LOCKED, until commit.
WITH times AS MATERIALIZED (
    @prune(pgjobs_run_times, pgjobs_run_times.completed_at < statement_timestamp() - %(retention)s::interval)
),
recoveries AS MATERIALIZED (
    @prune(pgjobs_recoveries, pgjobs_recoveries.completed_at < statement_timestamp() - %(retention)s::interval)
)
SELECT
