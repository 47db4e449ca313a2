-- list_clock_stalls: list the schedules and jobs that have to wait because the server's clock was set back.
--
-- since    timestamptz  a little after now; whatever happened later than this shows that the clock was ahead
-- sampled  int          examine this many of the jobs that are due next, and of the newest
--
-- Returns a row for each schedule name and job name: `name`, `job_id` (of one such job; null for a schedule) and
-- `until` (when the clock will have caught up). Schedules come first.
-- Index   jobs_active_waiting, jobs_active_pkey, jobs_active_running, job_attempts_pkey, pgjobs_steps_pkey
WITH sampled AS (
    (
        SELECT job.id, job.job_name, job.created_at, job.scheduled_at, job.status, job.claims
        FROM jobs_active AS job
        WHERE job.status IN ('scheduled', 'failed', 'retryable')
            AND job.scheduled_at > %(since)s::timestamptz
        ORDER BY job.scheduled_at
        LIMIT %(sampled)s::integer
    )
    UNION
    (
        SELECT job.id, job.job_name, job.created_at, job.scheduled_at, job.status, job.claims
        FROM jobs_active AS job
        ORDER BY job.id DESC
        LIMIT %(sampled)s::integer
    )
),
events AS MATERIALIZED (
    SELECT cron_schedules.name,
        NULL::bigint AS job_id,
        greatest(cron_schedules.active_since, cron_schedules.last_slot_at) AS happened_at
    FROM cron_schedules
    WHERE cron_schedules.enabled
        AND cron_schedules.removed_at IS NULL
    UNION ALL
    -- A wait is counted from the enqueue, from the end of an attempt or from the start of a sleep.
    SELECT sampled.job_name,
        sampled.id,
        greatest(
            sampled.created_at,
            (
                SELECT max(job_attempts.finished_at)
                FROM job_attempts
                WHERE sampled.claims > 0
                    AND job_attempts.job_id = sampled.id
                    AND job_attempts.finished_at BETWEEN %(since)s::timestamptz AND sampled.scheduled_at
            ),
            (
                SELECT max(pgjobs_steps.started_at)
                FROM pgjobs_steps
                WHERE sampled.claims > 0
                    AND pgjobs_steps.job_id = sampled.id
            )
        )
    FROM sampled
    WHERE sampled.status NOT IN ('pending', 'running')
        AND sampled.scheduled_at > %(since)s::timestamptz
    UNION ALL
    -- A dead worker still looks alive, and its leases last. A live one corrects this with its next heartbeat.
    SELECT job.job_name, job.id, job_workers.heartbeat_at
    FROM job_workers
    JOIN jobs_active AS job ON job.locked_by = job_workers.worker_id
    WHERE job_workers.heartbeat_at > %(since)s::timestamptz
        AND job.lease_expires > job_workers.heartbeat_at
        AND @is_running(job)
)
SELECT events.name, min(events.job_id) AS job_id, max(events.happened_at) AS until
FROM events
WHERE events.happened_at > %(since)s::timestamptz
GROUP BY events.job_id IS NOT NULL, events.name
ORDER BY events.job_id IS NOT NULL, events.name
