-- end_job_pauses: delete the pauses of job names that have expired.
--
-- Returns `job_name` of each. The caller unblocks their jobs with release_resumed_jobs.
-- Locks   pgjobs_job_pauses rows, SKIP LOCKED, until commit.
WITH due AS MATERIALIZED (
    SELECT pause.job_name
    FROM pgjobs_job_pauses AS pause
    WHERE @is_over(pause)
    FOR UPDATE SKIP LOCKED
),
resumed AS (
    DELETE FROM pgjobs_job_pauses AS pause
    USING due
    WHERE pause.job_name = due.job_name
),
recorded AS (
    @record_resumed('resume job', due.job_name)
)
SELECT due.job_name
FROM due
