-- delete_lost_workers: delete workers without a recent heartbeat.
--
-- lost_after  interval  the time since the last heartbeat
--
-- This only affects the list of workers. A lost worker's jobs are requeued when their leases expire.
-- A worker that was stopping stays until then, because reap_leases reads its row.
--
-- Returns `worker_id` of each.
-- Locks   the workers' rows, SKIP LOCKED, until commit.
DELETE FROM job_workers
WHERE job_workers.worker_id = ANY (
        ARRAY(
            SELECT worker.worker_id
            FROM job_workers AS worker
            WHERE worker.heartbeat_at < clock_timestamp() - %(lost_after)s::interval
                AND NOT (worker.is_stopping AND worker.worker_id = ANY (
                    ARRAY(SELECT jobs_active.locked_by FROM jobs_active WHERE @is_running(jobs_active))
                ))
            FOR UPDATE SKIP LOCKED
        )
    )
RETURNING job_workers.worker_id
