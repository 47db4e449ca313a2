-- observe/find_locker: find the session that has locked a job's row.
--
-- job_id  bigint
--
-- It takes no lock, because the row itself records the locking transaction. A lock that several transactions
-- share is not found.
--
-- Returns at most one row; see Locker for the columns.
-- Index   jobs_active_pkey
SELECT pg_stat_activity.pid,
    coalesce(pg_stat_activity.application_name, '') AS application,
    clock_timestamp() - pg_stat_activity.xact_start AS open_for,
    NULL::bigint AS job_id,
    '' AS job_name
FROM jobs_active
JOIN pg_locks ON pg_locks.locktype = 'transactionid'
    AND pg_locks.transactionid = jobs_active.xmax
    AND pg_locks.mode = 'ExclusiveLock'
    AND pg_locks.granted
JOIN pg_stat_activity ON pg_stat_activity.pid = pg_locks.pid
WHERE jobs_active.id = %(job_id)s::bigint
    AND pg_stat_activity.pid <> pg_backend_pid()
LIMIT 1


-- observe/list_caps: read the concurrency caps of the given tenants, and count their running jobs.
--
-- tenant_ids  bigint[]
--
-- Returns `tenant_id`, `cap`, `running` and `is_held` (for a move between shards) for each tenant with a cap.
-- Index   jobs_active_running
SELECT tenant_config.tenant_id,
    tenant_config.max_concurrent_jobs AS cap,
    (
        SELECT count(*)::integer
        FROM jobs_active
        WHERE jobs_active.epoch >= (SELECT jobs_running_epoch_low.last_value FROM jobs_running_epoch_low)
            AND jobs_active.tenant_id = tenant_config.tenant_id
            AND jobs_active.locked_at IS NOT NULL
    ) AS running,
    EXISTS (SELECT FROM tenant_holds WHERE tenant_holds.tenant_id = tenant_config.tenant_id) AS is_held
FROM tenant_config
WHERE tenant_config.tenant_id = ANY (%(tenant_ids)s::bigint[])
    AND tenant_config.max_concurrent_jobs IS NOT NULL


-- observe/count_ahead: count the jobs of the same tenant that are ahead of a job.
--
-- job_id  bigint
-- limit   int     count up to this number
--
-- For a pending job, these are jobs in its queue. For a blocked job, they are jobs blocked by the same gate.
--
-- Returns `jobs`.
-- Index   jobs_active_claim, jobs_active_lines
SELECT count(*)::integer AS jobs
FROM (
    SELECT
    FROM (
        SELECT jobs_active.id,
            jobs_active.queue_name,
            jobs_active.tenant_id,
            jobs_active.claim_order,
            jobs_active.held_by,
            jobs_active.status
        FROM jobs_active
        WHERE jobs_active.id = %(job_id)s::bigint
    ) AS asked
    CROSS JOIN LATERAL (
        SELECT
        FROM (
            @claimable_epochs()
        ) AS epochs
        -- The LIMIT keeps the planner from joining the whole table, so there is one index lookup per epoch.
        CROSS JOIN LATERAL (
            SELECT
            FROM jobs_active AS other
            WHERE @is_pending_in(other, epochs.epoch, asked.queue_name, asked.tenant_id)
                AND (other.claim_order, other.id) < (asked.claim_order, asked.id)
            LIMIT %(limit)s::integer
        ) AS pending
        WHERE asked.status = 'pending'
        UNION ALL
        SELECT
        FROM (
            SELECT
            FROM jobs_active AS other
            WHERE other.held_by = asked.held_by
                AND other.tenant_id = asked.tenant_id
                AND (other.claim_order, other.id) < (asked.claim_order, asked.id)
            LIMIT %(limit)s::integer
        ) AS blocked
    ) AS ahead
    LIMIT %(limit)s::integer
) AS first


-- observe/count_in_flight: count the jobs that some workers have claimed, by name, most frequent first.
--
-- worker_ids  text[]
-- tenant_id   bigint  null for all tenants
-- limit       int     the number of names; at least 1
--
-- Returns `job_name` and `jobs` for each name.
-- Index   jobs_active_running
SELECT jobs_active.job_name,
    count(*) AS jobs
FROM jobs_active
WHERE @is_running(jobs_active)
    AND jobs_active.locked_by = ANY (%(worker_ids)s::text[])
    AND (jobs_active.tenant_id = %(tenant_id)s::bigint) IS NOT FALSE
GROUP BY jobs_active.job_name
ORDER BY jobs DESC, jobs_active.job_name
LIMIT %(limit)s::integer


-- observe/read_usual_times: read how long jobs with the given names usually take.
--
-- names  text[]
-- most   int          read this many of the latest finished jobs per name
-- since  timestamptz  only jobs that finished after this time; null for all
--
-- Returns `job_name`, `median`, `longest` and `jobs` for each name that has completed jobs among them.
-- Index   jobs_completed_job, in every partition
SELECT asked.job_name,
    percentile_disc(0.5) WITHIN GROUP (ORDER BY recent.taken) AS median,
    max(recent.taken) AS longest,
    count(*)::integer AS jobs
FROM unnest(%(names)s::text[]) AS asked (job_name)
CROSS JOIN LATERAL (
    SELECT last.completed_at - last.locked_at AS taken
    FROM @latest_ends(asked.job_name, %(most)s::integer) AS last
    WHERE last.status = 'completed'
        AND last.locked_at IS NOT NULL
) AS recent
GROUP BY asked.job_name


-- observe/find_query: find the query that the handler of a running job is waiting for, or ran last.
--
-- comment  text  the comment that workers prepend to each query of the job
--
-- Only superusers and members of pg_read_all_stats see the queries of other roles.
--
-- Returns at most one row; see RunningQuery for the columns.
SELECT session.pid,
    session.query,
    session.state = 'active' AS is_active,
    clock_timestamp() - CASE
        WHEN session.state = 'active' THEN session.query_start
        ELSE session.state_change
    END AS age,
    CASE WHEN session.state = 'active' THEN session.wait_event_type || ': ' || session.wait_event END AS waits_for
FROM pg_stat_activity AS session
WHERE session.datname = current_database()
    AND @is_labeled(session.query, %(comment)s::text)
ORDER BY is_active DESC, session.query_start DESC
LIMIT 1


-- observe/find_lock_holder: find the session that holds the lock for which a job's handler is waiting.
--
-- job_id  bigint
-- prefix  text      the start of the comment that workers prepend to each query of a job
-- waited  interval  ignore a query that started less than this long ago
--
-- The second session that waits for a row is blocked by the first, so this follows the chain to the session
-- that holds the lock.
--
-- Returns at most one row; see Locker for the columns.
SELECT wait.pid,
    wait.application,
    wait.open_for,
    wait.holder_id AS job_id,
    wait.holder_name AS job_name
FROM @lock_waits(%(prefix)s::text, %(waited)s::interval) AS wait
WHERE wait.job_id = (%(job_id)s::bigint)::text
