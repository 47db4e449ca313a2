-- renew_leases: extend the leases of attempts, and find those that are lost or cancelled.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  all arrays have the same length
-- extends       boolean[] false only checks, so that the lease of a stalled handler expires
-- worker_id     text
-- lease         interval  from now
-- now           timestamptz  null for the server's clock; only tests pass a value
--
-- A job can be listed twice, if its worker lost it, claimed it again, and is running both attempts.
-- No indexed column is written. A row that is locked, because the job is being finished or
-- cancelled, is skipped: the heartbeat never waits for a lock.
--
-- Returns a row for each given attempt: `id`, `fence_token`, `is_owned` (false if the lease is lost),
-- `cancel_requested` and `is_inspected`.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT pairs.id,
        pairs.fence_token,
        pairs.extends
    FROM unnest(
        %(ids)s::bigint[],
        %(fence_tokens)s::bigint[],
        %(extends)s::boolean[]
    ) AS pairs (id, fence_token, extends)
),
held AS MATERIALIZED (
    SELECT job.id,
        job.fence_token
    FROM given
    CROSS JOIN LATERAL @try_lock_owned(given, %(worker_id)s::text) AS job
    WHERE given.extends
),
renewed AS (
    UPDATE jobs_active
    SET lease_expires = greatest(
            jobs_active.lease_expires,
            coalesce(%(now)s::timestamptz, clock_timestamp()) + %(lease)s::interval
        )
    FROM held
    WHERE @is_owned_by(jobs_active, held, %(worker_id)s::text)
    RETURNING jobs_active.id,
        jobs_active.fence_token,
        jobs_active.cancel_requested,
        jobs_active.inspect_until
)
SELECT given.id,
    given.fence_token,
    renewed.id IS NOT NULL OR seen.id IS NOT NULL AS is_owned,
    coalesce(renewed.cancel_requested, seen.cancel_requested, false) AS cancel_requested,
    coalesce(renewed.inspect_until > statement_timestamp(), false) AS is_inspected
FROM given
LEFT JOIN renewed ON renewed.id = given.id AND renewed.fence_token = given.fence_token
LEFT JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.cancel_requested
    FROM jobs_active
    WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
) AS seen ON renewed.id IS NULL
