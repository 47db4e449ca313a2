-- expire_leases: let the leases of a silent worker end now, so that the reaper returns its jobs.
--
-- worker_id     text
-- silent_after  interval  without a heartbeat
-- interval      interval  between two heartbeats
-- lease         interval  how long a lease lasts
--
-- A worker that is not silent keeps its leases. One that comes back at this very
-- moment renews them before it says so: those are left alone, too. Where it still runs, its handlers go on
-- until it learns that it has lost them; the fence refuses what they report.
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
            WHERE job.status = 'running'
                AND job.epoch >= (SELECT jobs_running_epoch_low.last_value FROM jobs_running_epoch_low)
                AND job.locked_at IS NOT NULL
                AND job.locked_by = %(worker_id)s::text
                AND job.lease_expires
                    BETWEEN statement_timestamp()
                    AND statement_timestamp() + %(lease)s::interval - %(interval)s::interval
                AND NOT EXISTS (
                    SELECT FROM job_workers
                    WHERE job_workers.worker_id = %(worker_id)s::text
                        AND job_workers.heartbeat_at > statement_timestamp() - %(silent_after)s::interval
                )
            FOR NO KEY UPDATE SKIP LOCKED
        )
    )
    AND jobs_active.locked_by = %(worker_id)s::text
    AND jobs_active.status = 'running'
RETURNING jobs_active.id
