-- Lateral subqueries that lock one row of jobs_active for an update. They give no row if another session has the lock.

-- try_lock(job_id): the `id` of a job.
(
    SELECT jobs_active.id FROM jobs_active WHERE jobs_active.id = @job_id FOR NO KEY UPDATE SKIP LOCKED
)

-- try_lock_if(job_id, condition): the `id` of a job whose row still meets a condition once it is locked.
(
    SELECT jobs_active.id FROM jobs_active WHERE jobs_active.id = @job_id AND @condition FOR NO KEY UPDATE SKIP LOCKED
)

-- try_lock_owned(claim, worker): the `id` and `fence_token` of a job that passes the fencing check.
(
    SELECT jobs_active.id, jobs_active.fence_token
    FROM jobs_active
    WHERE @is_owned_by(jobs_active, @claim, @worker)
    FOR NO KEY UPDATE SKIP LOCKED
)
