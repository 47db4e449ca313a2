-- read_vitals: read the vital signs of workers, maintenance and leases.
--
-- lost_after  interval  ignore a worker or leader that was last seen longer ago than this
-- most        integer   the most overdue jobs to count
--
-- Returns one row; see Vitals for the columns. `overdue` counts up to `most` jobs that have been due for more than
-- ten seconds.
-- Index   jobs_active_running, jobs_active_waiting
SELECT (
        SELECT count(*)::integer
        FROM job_workers
        WHERE job_workers.heartbeat_at > clock_timestamp() - %(lost_after)s::interval
    ) AS workers,
    (
        SELECT maintenance_leader.leader_id
        FROM maintenance_leader
        WHERE maintenance_leader.expires_at > clock_timestamp() - %(lost_after)s::interval
        LIMIT 1
    ) AS leader_id,
    (
        SELECT count(*)::integer
        FROM jobs_active
        WHERE @is_running(jobs_active)
            AND jobs_active.lease_expires < clock_timestamp()
    ) AS expired_leases,
    -- Without the ORDER BY, a planner that expects many due jobs would choose a sequential scan, which reads the
    -- whole table when there are none.
    (
        SELECT count(*)::integer
        FROM (
            SELECT FROM jobs_active
            WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
                AND jobs_active.scheduled_at < statement_timestamp() - interval '10 seconds'
            ORDER BY jobs_active.scheduled_at
            LIMIT %(most)s::integer
        ) AS due
    ) AS overdue
