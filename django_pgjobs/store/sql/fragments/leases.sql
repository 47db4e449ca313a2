-- The fencing check, what else depends on a job's current claim, and the lease of the maintenance leader.

-- is_owned_by(job, claim, worker): the fencing check. `claim` has the `id` and `fence_token` that the worker was given.
@has_id(@job, @claim.id)
AND @job.fence_token = @claim.fence_token
AND @job.locked_by = @worker
AND @job.status = 'running'

-- find_owned(claim, worker): the job that passes the fencing check. LIMIT keeps it a lookup by id.
(SELECT owned.id, owned.tenant_id, owned.claims FROM jobs_active AS owned WHERE @is_owned_by(owned, @claim, @worker) LIMIT 1)

-- find_just_claimed(job_id): the job, if this transaction has claimed it.
(
    SELECT own.id, own.fence_token, own.job_name, own.group_key, own.claim_order
    FROM jobs_active AS own
    WHERE own.id = @job_id AND own.fence_token IS NOT NULL AND own.xmin = pg_current_xact_id()::xid
    LIMIT 1
)

-- clear_lease(): the assignments that take a job from its worker.
locked_by = NULL,
locked_at = NULL,
lease_expires = NULL,
fence_token = NULL,
progress = NULL

-- token_of(job_id): a job's current fencing token; null unless it is running.
(SELECT jobs_active.fence_token FROM jobs_active WHERE jobs_active.id = @job_id)

-- is_vacated(permit): whether the attempt that took a row of job_seats is over.
@token_of(@permit.job_id) IS DISTINCT FROM @permit.fence_token

-- given_claims(): the claims that a worker has passed in `ids` and `fence_tokens`, for a FROM clause.
unnest(%(ids)s::bigint[], %(fence_tokens)s::bigint[]) AS given (id, fence_token)

-- own_cursor(): take over the cursor of the row in `job`, which fences its steps. No row if a later attempt has it.
INSERT INTO job_cursors AS kept (job_id, fence_token)
SELECT job.id, job.fence_token FROM job
ON CONFLICT (job_id) DO UPDATE
SET fence_token = excluded.fence_token
WHERE kept.fence_token <= excluded.fence_token
RETURNING kept.job_id

-- is_replaced(worker): whether another worker for one of its queues has started since a worker was last seen.
EXISTS (
    SELECT FROM job_workers AS newer
    WHERE newer.started_at > @worker.heartbeat_at AND newer.queues && @worker.queues
)

-- is_open_to(lease, candidate, term): whether a row of maintenance_leader is the candidate's own, or has expired.
(
    @lease.leader_id = @candidate
    OR @lease.expires_at < clock_timestamp()
    -- An expiry this far ahead means that the clock was set back. If the leader has died, don't wait until
    -- the clock catches up.
    OR @lease.expires_at > clock_timestamp() + 2 * @term
)
