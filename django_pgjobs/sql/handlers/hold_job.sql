-- hold_job: the fencing check for a transaction whose snapshot is old.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
--
-- A lock follows a row to its latest version. KEY SHARE passes the updates of heartbeats and progress, but fails
-- to serialize after one made under FOR UPDATE. Every statement that ends or cancels an attempt takes that lock.
--
-- Returns `cancel_requested`, or no row if the lease is lost.
-- Locks   the row of jobs_active, FOR KEY SHARE, until commit.
-- Index   jobs_active_pkey
SELECT jobs_active.cancel_requested
FROM jobs_active
WHERE jobs_active.id = %(job_id)s::bigint
    AND jobs_active.fence_token = %(fence_token)s::bigint
FOR KEY SHARE
