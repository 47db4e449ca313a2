-- lock_overtaken: lock the job of a successful attempt that complete_jobs has left, and read what has happened to it.
--
-- ids           bigint[]  one job
-- fence_tokens  bigint[]  one per id
-- worker_id     text
--
-- Returns `cancel_requested`, `is_irrevocable`, `is_superseded` and `replacement_id`, or no row if the lease is lost.
-- Locks   the job's row, waiting, until commit.
-- Index   jobs_active_pkey
SELECT job.cancel_requested,
    coalesce(@is_success_irrevocable(job), false) AS is_irrevocable,
    @is_superseded(job) AS is_superseded,
    @replacement_of(job) AS replacement_id
FROM @given_claims()
JOIN jobs_active AS job ON @is_owned_by(job, given, %(worker_id)s::text)
FOR UPDATE OF job
