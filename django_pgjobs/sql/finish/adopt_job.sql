-- adopt_job: mark a job as claimed that was enqueued only after its first attempt had run.
--
-- id         bigint       enqueued in this transaction
-- worker_id  text
-- began_at   timestamptz  when the attempt started, on the server's clock
--
-- end_attempts follows in the same transaction, so no other session sees the job pending or running.
--
-- Returns the `fence_token` of the attempt.
-- Locks   the job's row, which this transaction has written.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET status = 'running',
    epoch = (SELECT last_value FROM jobs_running_epoch),
    attempt = 1,
    claims = 1,
    created_at = %(began_at)s::timestamptz,
    scheduled_at = %(began_at)s::timestamptz,
    started_at = %(began_at)s::timestamptz,
    locked_at = %(began_at)s::timestamptz,
    locked_by = %(worker_id)s::text,
    lease_expires = clock_timestamp(),
    fence_token = nextval('jobs_fence') << 16
WHERE id = %(id)s::bigint
    AND claims = 0
RETURNING fence_token
