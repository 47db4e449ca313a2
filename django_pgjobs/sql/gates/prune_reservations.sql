-- prune_reservations: delete up to `limit` reservations of jobs that have finished or were deleted.
--
-- limit  int  at least 1
--
-- Returns `job_id` of each.
-- Locks   pgjobs_reservations rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH gone AS MATERIALIZED (
    SELECT reservation.ctid
    FROM pgjobs_reservations AS reservation
    WHERE (SELECT jobs_active.id FROM jobs_active WHERE jobs_active.id = reservation.job_id) IS NULL
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM pgjobs_reservations
WHERE pgjobs_reservations.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
RETURNING pgjobs_reservations.job_id
