-- observe/count_unrunnable_jobs: count the waiting jobs that some code can't run, by name, queue and cause.
--
-- handlers         jsonb    an array with a row for each job name that the code knows
-- reads_arguments  boolean  also compare each payload with its handler's parameters, which takes longer
--
-- No index has all the names, so this scans the table. Run it under a statement timeout.
--
-- Returns `job_name`, `queue_name`, `cause` (unknown, newer or arguments) and `jobs`.
-- Locks   nothing.
-- Index   none
WITH waiting AS (
    SELECT job.job_name,
        job.queue_name,
        CASE
            WHEN handler.job_name IS NULL THEN 'unknown'
            WHEN job.payload_version > handler.version THEN 'newer'
            WHEN NOT %(reads_arguments)s::boolean THEN NULL
            -- Only Python can tell what upcast makes of the arguments.
            WHEN handler.has_upcast AND job.payload_version < handler.version THEN NULL
            WHEN jsonb_typeof(job.payload) <> 'object' THEN 'arguments'
            WHEN job.payload ?& handler.required AND (job.payload - handler.allowed <> '{}') IS NOT TRUE THEN NULL
            WHEN (job.meta ? 'older_job') IS NOT TRUE THEN 'arguments'
        END AS cause
    FROM jobs_active AS job
    LEFT JOIN jsonb_to_recordset(%(handlers)s::jsonb)
        AS handler (job_name text, version smallint, has_upcast boolean, required text[], allowed text[])
        ON handler.job_name = job.job_name
    WHERE job.locked_at IS NULL
)
SELECT waiting.job_name,
    waiting.queue_name,
    waiting.cause,
    count(*) AS jobs
FROM waiting
WHERE waiting.cause IS NOT NULL
GROUP BY waiting.job_name, waiting.queue_name, waiting.cause
