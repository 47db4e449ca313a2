-- read_waits: find the oldest pending job of each queue, wherever it is in the backlog.
--
-- walked   int       pairs of a tenant and a priority to look at, of each queue
-- only     text      this queue; null for all
-- tenants  bigint[]  only jobs of these; null for all
--
-- Where priorities age, the oldest is that of the jobs that are claimed next: an older one can be behind
-- them only by what its lower priority is worth.
--
-- Returns for each queue with pending jobs `queue_name`, `age` (since the oldest was due) and `tenants` (that
-- have some; 0 where tenants are not used).
-- Index   jobs_active_claim

-- Loose index scan over the queues, as in claim/list_queues. In an epoch that is kept each tenant has a floor,
-- before which are only the dead entries of jobs claimed long ago.
WITH RECURSIVE live AS (
    SELECT last_value AS epoch, '' AS queue_name
    FROM jobs_epoch_low
    UNION ALL
    SELECT next.epoch, next.queue_name
    FROM live
    CROSS JOIN LATERAL (
        SELECT job.epoch, job.queue_name
        FROM jobs_active AS job
        WHERE (job.epoch, job.queue_name) > (live.epoch, live.queue_name)
            AND job.status = 'pending'
        ORDER BY job.epoch, job.queue_name
        LIMIT 1
    ) AS next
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
        AND (%(tenants)s::bigint[] IS NULL OR floor.tenant_id = ANY (%(tenants)s::bigint[]))
),
-- Of each tenant's jobs, the first of each priority: a single probe each, however many jobs lie between.
-- It is the oldest of them, since a step of priority is worth 2^46 in claim_order.
found AS (
    SELECT starts.queue_name, front.tenant_id, min(front.scheduled_at) AS scheduled_at
    FROM starts
    CROSS JOIN LATERAL (
        WITH RECURSIVE walk AS (
            SELECT starts.tenant_id, starts.claim_order, NULL::timestamptz AS scheduled_at
            UNION ALL
            SELECT next.tenant_id,
                (((next.claim_order + 35184372088832) >> 46) + 1) * 70368744177664 - 35184372088832,
                next.scheduled_at
            FROM walk
            CROSS JOIN LATERAL (
                SELECT job.tenant_id, job.claim_order, job.scheduled_at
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
        SELECT walk.tenant_id, walk.scheduled_at
        FROM walk
        OFFSET 1
        LIMIT %(walked)s::integer
    ) AS front
    WHERE %(only)s::text IS NULL OR starts.queue_name = %(only)s::text
    GROUP BY starts.queue_name, front.tenant_id
)
SELECT found.queue_name,
    clock_timestamp() - min(found.scheduled_at) AS age,
    count(nullif(found.tenant_id, 0))::integer AS tenants
FROM found
GROUP BY found.queue_name
