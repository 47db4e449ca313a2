-- expire_leases: expire the leases of an unresponsive worker now, so that the reaper requeues its jobs.
--
-- worker_id     text
-- unresponsive_after  interval  the time without a heartbeat after which a worker is unresponsive
-- interval      interval  the time between heartbeats
-- lease         interval  the lease duration
--
-- A responsive worker keeps its leases. A worker that is just recovering renews them before it records its
-- heartbeat, so freshly renewed leases are kept too. If the worker is in fact alive, its handlers continue
-- until it learns that the leases are lost, and the fencing check rejects their outcomes.
--
-- Returns `id` of each job.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_running, job_workers_pkey
UPDATE jobs_active
SET lease_expires = statement_timestamp()
WHERE jobs_active.id = ANY (
        ARRAY(
            SELECT job.id
            FROM jobs_active AS job
            WHERE @is_running(job)
                AND job.locked_by = %(worker_id)s::text
                AND job.lease_expires
                    BETWEEN statement_timestamp()
                    AND statement_timestamp() + %(lease)s::interval - %(interval)s::interval
                AND NOT EXISTS (
                    SELECT FROM job_workers
                    WHERE job_workers.worker_id = %(worker_id)s::text
                        AND job_workers.heartbeat_at > statement_timestamp() - %(unresponsive_after)s::interval
                )
            FOR NO KEY UPDATE SKIP LOCKED
        )
    )
    AND jobs_active.locked_by = %(worker_id)s::text
    AND jobs_active.status = 'running'
RETURNING jobs_active.id
