-- list_snoozing_jobs: group the jobs that keep snoozing without finishing a step or saving a cursor.
--
-- snoozes  int          at least this many, among twice as many of the latest attempts
-- walked   int          examine this many of the oldest jobs, and of those that are due next
-- since    timestamptz  compare with the jobs that completed after this time
-- started  timestamptz  from find_earliest_start
-- target   interval     the target of a queue that sets none
--
-- The status doesn't matter, because a job with a short snooze is often pending or running.
--
-- Returns one row per job name and queue; see SnoozingJobs for the columns.
-- Index   jobs_active_pkey, jobs_active_waiting
WITH examined AS MATERIALIZED (@oldest_and_next_jobs())
SELECT job.job_name,
    array_agg(job.id ORDER BY progress.at) AS ids,
    (SELECT count(*) FROM examined) >= %(walked)s::integer AS has_more,
    max(latest.at - progress.at) AS age,
    coalesce((SELECT config.target FROM queue_config AS config WHERE config.queue_name = job.queue_name), %(target)s::interval) AS target,
    (
        SELECT coalesce(max(last.took) FILTER (WHERE last.status = 'completed'), interval '0')
        FROM (
            SELECT ended.status, ended.completed_at - ended.started_at AS took
            FROM jobs_completed AS ended
            WHERE ended.job_name = job.job_name AND ended.completed_at > %(since)s::timestamptz
            ORDER BY ended.id DESC
            LIMIT 100
        ) AS last
    ) AS longest
FROM examined AS job
CROSS JOIN LATERAL (
    SELECT greatest(job.started_at, max(step.finished_at)) AS at,
        -- A wait for a job on another shard snoozes once a minute.
        bool_or(step.kind <> 'step' AND step.finished_at IS NULL AND step.claim >= job.claims - 1) AS is_waiting
    FROM pgjobs_steps AS step
    WHERE step.job_id = job.id
) AS progress
CROSS JOIN LATERAL (
    SELECT count(*) AS snoozes, max(attempt.finished_at) AS at
    FROM (
        SELECT earlier.outcome, earlier.fence_token, earlier.finished_at
        FROM job_attempts AS earlier
        WHERE earlier.job_id = job.id AND earlier.finished_at > progress.at AND earlier.finished_at > %(started)s::timestamptz
        ORDER BY earlier.claim DESC
        LIMIT 2 * %(snoozes)s::integer
    ) AS attempt
    WHERE attempt.outcome = 'snoozed'
        AND attempt.fence_token > coalesce((SELECT saved.fence_token FROM job_cursors AS saved WHERE saved.job_id = job.id), 0)
) AS latest
WHERE job.claims >= %(snoozes)s::integer
    AND job.started_at IS NOT NULL
    AND progress.is_waiting IS NOT TRUE
    AND latest.snoozes >= %(snoozes)s::integer
GROUP BY job.job_name, job.queue_name
ORDER BY age DESC
