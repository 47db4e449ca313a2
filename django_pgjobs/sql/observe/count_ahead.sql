-- count_ahead: count the jobs of the same tenant that are ahead of a job.
--
-- job_id  bigint
-- limit   int     count up to this number
--
-- For a pending job, these are jobs in its queue. For a blocked job, they are jobs blocked by the same gate.
--
-- Returns `jobs`.
-- Index   jobs_active_claim, jobs_active_lines
SELECT count(*)::integer AS jobs
FROM (
    SELECT
    FROM (
        SELECT jobs_active.id,
            jobs_active.queue_name,
            jobs_active.tenant_id,
            jobs_active.claim_order,
            jobs_active.held_by,
            jobs_active.status
        FROM jobs_active
        WHERE jobs_active.id = %(job_id)s::bigint
    ) AS asked
    CROSS JOIN LATERAL (
        SELECT
        FROM (
            @claimable_epochs()
        ) AS epochs
        -- The LIMIT keeps the planner from joining the whole table, so there is one index lookup per epoch.
        CROSS JOIN LATERAL (
            SELECT
            FROM jobs_active AS other
            WHERE @is_pending_in(other, epochs.epoch, asked.queue_name, asked.tenant_id)
                AND (other.claim_order, other.id) < (asked.claim_order, asked.id)
            LIMIT %(limit)s::integer
        ) AS pending
        WHERE asked.status = 'pending'
        UNION ALL
        SELECT
        FROM (
            SELECT
            FROM jobs_active AS other
            WHERE other.held_by = asked.held_by
                AND other.tenant_id = asked.tenant_id
                AND (other.claim_order, other.id) < (asked.claim_order, asked.id)
            LIMIT %(limit)s::integer
        ) AS blocked
    ) AS ahead
    LIMIT %(limit)s::integer
) AS first
