-- read_waits: find the oldest pending job of each queue, wherever it is in the backlog.
--
-- walked   int       maximum (tenant, priority) pairs to visit per queue
-- only     text      only this queue; null for all
-- tenants  bigint[]  only these tenants; null for all
--
-- With priority aging, this is the oldest of the jobs that will be claimed next. A job behind them can be older
-- only by the wait time that its lower priority is worth.
--
-- Returns `queue_name`, `age` (how long the oldest job has been due), `ungated_age` (the same among the jobs that
-- have not waited for a limit or a group) and `tenants` (0 if tenants are not used) for each queue that has
-- pending jobs.
-- Index   jobs_active_claim

-- In a kept epoch each tenant has a floor, below which
-- the index has only the dead entries of jobs that were claimed long ago.
WITH RECURSIVE live AS (
    @live_queues()
),
starts AS (
    SELECT live.epoch,
        live.queue_name,
        coalesce(asked.tenant_id, '-9223372036854775808'::bigint) AS tenant_id,
        '-9223372036854775808'::bigint AS claim_order,
        coalesce(asked.tenant_id, 9223372036854775807) AS last_tenant
    FROM live
    CROSS JOIN unnest(coalesce(%(tenants)s::bigint[], '{NULL}')) AS asked (tenant_id)
    WHERE live.queue_name <> ''
    UNION ALL
    SELECT floor.epoch,
        floor.queue_name,
        floor.tenant_id,
        floor.claim_order,
        floor.tenant_id
    FROM claim_floors AS floor
    WHERE floor.generation = (SELECT jobs_floors.last_value FROM jobs_floors)
        AND floor.epoch < (SELECT jobs_epoch_low.last_value FROM jobs_epoch_low)
        AND @is_of_tenants(floor)
),
-- Visit each tenant's first job of each priority, with one index lookup however many jobs lie between them.
-- That job is the oldest of its priority, because one priority level is worth 2^46 in claim_order.
found AS (
    SELECT starts.queue_name, front.tenant_id, min(front.scheduled_at) AS scheduled_at,
        min(front.scheduled_at) FILTER (WHERE front.is_ungated) AS ungated_at
    FROM starts
    CROSS JOIN LATERAL (
        WITH RECURSIVE walk AS (
            SELECT starts.tenant_id, starts.claim_order, NULL::timestamptz AS scheduled_at, false AS is_ungated
            UNION ALL
            SELECT next.tenant_id,
                (((next.claim_order + 35184372088832) >> 46) + 1) * 70368744177664 - 35184372088832,
                next.scheduled_at,
                next.is_ungated
            FROM walk
            CROSS JOIN LATERAL (
                SELECT job.tenant_id, job.claim_order, job.scheduled_at,
                    job.held_cost IS NULL AND job.group_key IS NULL AS is_ungated
                FROM jobs_active AS job
                WHERE job.epoch = starts.epoch
                    AND job.queue_name = starts.queue_name
                    AND job.status = 'pending'
                    AND (job.tenant_id, job.claim_order) >= (walk.tenant_id, walk.claim_order)
                ORDER BY job.tenant_id, job.claim_order
                LIMIT 1
            ) AS next
            WHERE next.tenant_id <= starts.last_tenant
        )
        SELECT walk.tenant_id, walk.scheduled_at, walk.is_ungated
        FROM walk
        OFFSET 1
        LIMIT %(walked)s::integer
    ) AS front
    WHERE %(only)s::text IS NULL OR starts.queue_name = %(only)s::text
    GROUP BY starts.queue_name, front.tenant_id
)
SELECT found.queue_name,
    clock_timestamp() - min(found.scheduled_at) AS age,
    count(nullif(found.tenant_id, 0))::integer AS tenants,
    clock_timestamp() - min(found.ungated_at) AS ungated_age
FROM found
GROUP BY found.queue_name
