-- lock_outdated: lock the waiting debounced jobs whose key has a job that was committed later.
--
-- ids  bigint[]  debounced jobs that were just claimed, and have been admitted or blocked
--
-- Overlapping transactions each write a job. A group or a limit may hold up the earlier one, which would
-- then run last, with old arguments. So the caller gives it those of the latest. That may have finished
-- while the earlier one was being blocked.
--
-- Returns `id` of each, with `job_name`, `tenant_id`, `payload`, `payload_version`, `meta` and `group_key`
--         of the latest.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH outdated AS MATERIALIZED (
    SELECT job.id,
        latest.job_id AS latest_id
    FROM (
        SELECT DISTINCT (SELECT jobs_active.meta ->> 'key_gate' FROM jobs_active WHERE jobs_active.id = given.id) AS gate
        FROM unnest(%(ids)s::bigint[]) AS given (id)
    ) AS claimed
    CROSS JOIN LATERAL (
        SELECT job_places.job_id
        FROM job_places
        WHERE job_places.gate = claimed.gate
        ORDER BY job_places.place DESC
        LIMIT 1
    ) AS latest
    JOIN job_places AS earlier ON earlier.gate = claimed.gate
        AND earlier.job_id <> latest.job_id
    CROSS JOIN LATERAL @try_lock_if(earlier.job_id, NOT @has_started(jobs_active)) AS job
)
SELECT outdated.id,
    latest.job_name,
    latest.tenant_id,
    latest.payload::text AS payload,
    latest.payload_version,
    latest.meta::text AS meta,
    latest.group_key
FROM outdated
CROSS JOIN LATERAL (
    SELECT job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta, job.group_key
    FROM jobs_active AS job
    WHERE job.id = outdated.latest_id
    UNION ALL
    SELECT job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta, job.group_key
    FROM jobs_completed AS job
    WHERE job.id = outdated.latest_id
        AND job.completed_at > statement_timestamp() - interval '1 minute'
        AND job.status <> 'cancelled'
    LIMIT 1
) AS latest
-- Otherwise a blocked job would be unblocked, claimed, and end up here again.
WHERE (latest.payload, coalesce(latest.meta ->> 'key_order', '')) <> (
    SELECT jobs_active.payload, coalesce(jobs_active.meta ->> 'key_order', '')
    FROM jobs_active
    WHERE jobs_active.id = outdated.id
)
