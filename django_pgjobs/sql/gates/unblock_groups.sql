-- unblock_groups: unblock the next job of each given group, if it is waiting for its turn.
--
-- gates  text[]  'group TENANT/KEY'
--
-- Like unblock_limits, this is a hint. If the next job is not blocked, it is claimed in the normal way.
--
-- A job without a position (inserted by other means) is unblocked once no job with a position is next.
-- IS NOT DISTINCT FROM keeps the planner from scanning all of a group's blocked jobs to find one.
--
-- Returns `queue_name` of each job unblocked.
-- Locks   jobs_active rows, and job_places rows of finished jobs, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH hint AS MATERIALIZED (@commit_without_waiting()),
nexts AS MATERIALIZED (
    SELECT named.gate,
        next.job_id,
        next.place
    FROM hint
    CROSS JOIN unnest(%(gates)s::text[]) AS named (gate)
    LEFT JOIN LATERAL pgjobs_next_of_group(named.gate) AS next ON true
),
gone AS MATERIALIZED (
    SELECT place.ctid
    FROM nexts
    CROSS JOIN LATERAL (
        SELECT job_places.ctid
        FROM job_places
        WHERE job_places.gate = nexts.gate
            AND job_places.place < coalesce(nexts.place, 9223372036854775807)
            AND NOT @is_unfinished(job_places.job_id)
        LIMIT 1000
        FOR UPDATE SKIP LOCKED
    ) AS place
),
swept AS (
    DELETE FROM job_places
    WHERE job_places.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
),
unblocked AS MATERIALIZED (
    SELECT job.id
    FROM nexts
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = coalesce(
                nexts.job_id,
                (
                    SELECT waiting.id
                    FROM jobs_active AS waiting
                    WHERE waiting.held_by = nexts.gate
                    ORDER BY waiting.tenant_id, waiting.claim_order, waiting.id
                    LIMIT 1
                )
            )
            AND jobs_active.held_by IS NOT DISTINCT FROM nexts.gate
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
)
UPDATE jobs_active
SET @unblock(),
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
FROM unblocked
WHERE @has_id(jobs_active, unblocked.id)
    AND jobs_active.status = 'blocked'
RETURNING jobs_active.queue_name
