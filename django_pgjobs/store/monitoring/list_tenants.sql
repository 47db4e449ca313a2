-- observe/list_tenants: list the tenants that have jobs, the longest waiting first.
--
-- walked          int          maximum (queue, tenant) pairs to visit, the oldest epoch first
-- counted         int          count each tenant's pending jobs up to this number
-- since           timestamptz  only consider jobs that finished after this time
-- within          interval     the time from `since` until now
-- most            int          read this many of the latest dead jobs, and as many blocked jobs
-- waiting         int          look for retrying jobs among this many that are due soonest
-- sampled         int          read this many of each tenant's latest finished jobs
-- default_weight  int          the weight of a tenant without settings
-- target          interval     the target of a queue that sets none
-- limit           int          at least 1
-- skipped         int          the number of tenants on earlier pages
-- tenants         bigint[]     only these tenants; null for all
-- with_blocked    boolean      whether blocked jobs count as waiting, if they are due and depend on no other job
--
-- Returns one row per tenant; see TenantRow for the columns. `per_minute`, `usual_wait` and `usual_run` are null
-- for tenant 0, which is not in the index.
-- Index   jobs_active_claim, jobs_active_running, jobs_active_lines, jobs_active_waiting,
--         jobs_completed_unsuccessful, jobs_completed_tenant

-- Loose index scan: skip from one tenant's first job to the next tenant's, across all queues.
WITH RECURSIVE live AS (
    SELECT last_value AS epoch,
        '' AS queue_name,
        '-9223372036854775808'::bigint AS tenant_id,
        0::bigint AS claim_order,
        NULL::timestamptz AS scheduled_at,
        0 AS step
    FROM jobs_epoch_low
    UNION ALL
    SELECT next.epoch,
        next.queue_name,
        next.tenant_id,
        next.claim_order,
        next.scheduled_at,
        live.step + 1
    FROM live
    CROSS JOIN LATERAL (
        SELECT job.epoch,
            job.queue_name,
            job.tenant_id,
            job.claim_order,
            job.scheduled_at
        FROM jobs_active AS job
        WHERE (job.epoch, job.queue_name, job.tenant_id) > (live.epoch, live.queue_name, live.tenant_id)
            AND job.status = 'pending'
        ORDER BY job.epoch,
            job.queue_name,
            job.tenant_id,
            job.claim_order,
            job.id
        LIMIT 1
    ) AS next
    WHERE live.step < %(walked)s::integer
),
-- In a kept epoch each tenant has a floor, below which the index has only dead entries.
kept AS (
    SELECT floor.epoch,
        floor.queue_name,
        floor.tenant_id,
        first.claim_order,
        first.scheduled_at
    FROM claim_floors AS floor
    CROSS JOIN LATERAL (
        SELECT job.claim_order,
            job.scheduled_at
        FROM jobs_active AS job
        WHERE @is_pending_in(job, floor.epoch, floor.queue_name, floor.tenant_id)
            AND (job.claim_order, job.id) >= (floor.claim_order, floor.job_id)
        ORDER BY job.claim_order,
            job.id
        LIMIT 1
    ) AS first
    WHERE floor.generation = (SELECT jobs_floors.last_value FROM jobs_floors)
        AND floor.epoch < (SELECT jobs_epoch_low.last_value FROM jobs_epoch_low)
    LIMIT %(walked)s::integer
),
-- Each tenant's positions in the index are collected in arrays, so that later lookups don't scan those of all tenants.
placed AS MATERIALIZED (
    SELECT place.tenant_id,
        min(place.scheduled_at) AS first_at,
        array_agg(place.epoch) AS epochs,
        array_agg(place.queue_name) AS queues,
        array_agg(place.claim_order) AS orders,
        array_agg(place.scheduled_at) AS times
    FROM (
        SELECT live.epoch, live.queue_name, live.tenant_id, live.claim_order, live.scheduled_at
        FROM live
        WHERE live.step > 0
        UNION ALL
        SELECT kept.epoch, kept.queue_name, kept.tenant_id, kept.claim_order, kept.scheduled_at
        FROM kept
    ) AS place
    GROUP BY place.tenant_id
),
owned AS (
    SELECT jobs_active.tenant_id,
        count(*)::integer AS running
    FROM jobs_active
    WHERE @is_running(jobs_active)
    GROUP BY jobs_active.tenant_id
),
lined AS (
    SELECT first.tenant_id,
        count(*)::integer AS blocked,
        min(first.scheduled_at) FILTER (
            WHERE %(with_blocked)s::boolean
                AND first.scheduled_at <= statement_timestamp()
                AND @gate_prefix(first.held_by) NOT IN (@JOB_GATE, @BATCH_GATE)
        ) AS blocked_at
    FROM (
        SELECT jobs_active.tenant_id, jobs_active.held_by, jobs_active.scheduled_at
        FROM jobs_active
        WHERE jobs_active.held_by IS NOT NULL
        ORDER BY jobs_active.held_by, jobs_active.tenant_id
        LIMIT %(most)s::integer
    ) AS first
    GROUP BY first.tenant_id
),
soonest AS (
    SELECT jobs_active.tenant_id, @reported_status(jobs_active) AS status
    FROM jobs_active
    WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
    ORDER BY jobs_active.scheduled_at
    LIMIT %(waiting)s::integer
),
deaths AS (
    SELECT dead.tenant_id,
        count(*)::integer AS dead
    FROM (
        SELECT jobs_completed.tenant_id
        FROM jobs_completed
        WHERE jobs_completed.status = 'dead'
            AND jobs_completed.completed_at > %(since)s::timestamptz
        ORDER BY jobs_completed.id DESC
        LIMIT %(most)s::integer
    ) AS dead
    GROUP BY dead.tenant_id
),
tenant AS (
    SELECT known.tenant_id,
        min(known.scheduled_at) AS first_at,
        min(known.blocked_at) AS blocked_at,
        sum(known.running)::integer AS running,
        sum(known.blocked)::integer AS blocked,
        sum(known.dead)::integer AS dead
    FROM (
        SELECT placed.tenant_id, placed.first_at AS scheduled_at, 0 AS running, 0 AS blocked, 0 AS dead,
            NULL::timestamptz AS blocked_at
        FROM placed
        UNION ALL
        SELECT owned.tenant_id, NULL, owned.running, 0, 0, NULL
        FROM owned
        UNION ALL
        SELECT lined.tenant_id, NULL, 0, lined.blocked, 0, lined.blocked_at
        FROM lined
        UNION ALL
        SELECT deaths.tenant_id, NULL, 0, 0, deaths.dead, NULL
        FROM deaths
        UNION ALL
        SELECT soonest.tenant_id, NULL, 0, 0, 0, NULL FROM soonest WHERE soonest.status = 'failed'
    ) AS known
    WHERE @is_of_tenants(known)
    GROUP BY known.tenant_id
),
chosen AS (
    SELECT tenant.tenant_id,
        tenant.running,
        tenant.blocked,
        tenant.blocked_at,
        tenant.dead,
        tenant_config.max_concurrent_jobs,
        coalesce(tenant_config.quota_weight, %(default_weight)s::integer) AS quota_weight,
        tenant_config.tenant_id IS NOT NULL AS has_settings,
        tenant.running / greatest(1, sum(tenant.running) OVER ())::float8 AS share,
        coalesce(weight.boosted / nullif(sum(weight.boosted) OVER (), 0), 0) AS due_share,
        count(*) OVER () AS tenants
    FROM tenant
    LEFT JOIN tenant_config ON tenant_config.tenant_id = tenant.tenant_id
    CROSS JOIN LATERAL (
        SELECT @tenant_weight(tenant_config) * (tenant.first_at IS NOT NULL OR tenant.running > 0)::integer AS boosted
    ) AS weight
    ORDER BY least(tenant.first_at, tenant.blocked_at),
        tenant.tenant_id
    LIMIT %(limit)s::integer
    OFFSET %(skipped)s::integer
)
SELECT chosen.tenant_id,
    least(waiting.oldest_at, chosen.blocked_at) AS waiting_since,
    waiting.oldest_at,
    waiting.queue_name,
    coalesce(queue_config.paused, false) AS is_paused,
    coalesce(queue_config.target, %(target)s::interval) AS target,
    bounded.pending,
    chosen.running,
    chosen.blocked,
    (SELECT coalesce(sum(lined.blocked), 0) FROM lined) >= %(most)s::integer AS has_more_blocked,
    (SELECT count(*) FROM soonest WHERE soonest.tenant_id = chosen.tenant_id AND soonest.status = 'failed') AS retrying,
    (SELECT count(*) FROM soonest) >= %(waiting)s::integer AS has_more_retrying,
    chosen.dead,
    chosen.max_concurrent_jobs,
    chosen.quota_weight,
    chosen.has_settings,
    chosen.share,
    chosen.due_share,
    chosen.tenants::integer AS tenants,
    pace.per_minute,
    pace.usual_wait,
    pace.usual_run
FROM chosen
LEFT JOIN placed ON placed.tenant_id = chosen.tenant_id
-- The rate is measured from the sample's oldest job, since the tenant may have been busy for only part of the period.
LEFT JOIN LATERAL (
    SELECT 60 * count(*) / greatest(
            CASE WHEN count(*) < %(sampled)s::integer THEN 60 ELSE 0.001 END,
            date_part('epoch', least(%(within)s::interval, statement_timestamp() - min(last.completed_at)))
        ) AS per_minute,
        percentile_disc(0.5) WITHIN GROUP (ORDER BY last.locked_at - last.scheduled_at) AS usual_wait,
        percentile_disc(0.5) WITHIN GROUP (ORDER BY last.completed_at - last.locked_at) AS usual_run
    FROM (
        SELECT jobs_completed.scheduled_at,
            jobs_completed.locked_at,
            jobs_completed.completed_at
        FROM jobs_completed
        WHERE jobs_completed.tenant_id = chosen.tenant_id
            AND jobs_completed.tenant_id <> 0
            -- Bound by whole partitions: with an exact time, a quiet hour would cause a scan of the whole day.
            AND jobs_completed.completed_at >= date_trunc('day', %(since)s::timestamptz, 'UTC')
        ORDER BY jobs_completed.id DESC
        LIMIT %(sampled)s::integer
    ) AS last
    WHERE last.completed_at > %(since)s::timestamptz
) AS pace ON chosen.tenant_id <> 0
LEFT JOIN LATERAL (
    SELECT min(front.oldest_at) AS oldest_at,
        (array_agg(places.queue_name ORDER BY front.oldest_at))[1] AS queue_name
    FROM unnest(placed.epochs, placed.queues, placed.orders, placed.times)
        AS places (epoch, queue_name, claim_order, scheduled_at)
    -- Visit the first job of each priority, as read_waits does. The others are counted from the index alone.
    CROSS JOIN LATERAL (
        WITH RECURSIVE walk AS (
            SELECT places.claim_order, places.scheduled_at
            UNION ALL
            SELECT next.claim_order, next.scheduled_at
            FROM walk
            CROSS JOIN LATERAL (
                SELECT job.claim_order, job.scheduled_at
                FROM jobs_active AS job
                WHERE @is_pending_in(job, places.epoch, places.queue_name, chosen.tenant_id)
                    AND job.claim_order
                        >= (((walk.claim_order + 35184372088832) >> 46) + 1) * 70368744177664 - 35184372088832
                ORDER BY job.claim_order
                LIMIT 1
            ) AS next
        )
        SELECT min(walk.scheduled_at) AS oldest_at
        FROM walk
    ) AS front
) AS waiting ON true
CROSS JOIN LATERAL (
    SELECT count(*)::integer AS pending
    FROM (
        SELECT
        FROM unnest(placed.epochs, placed.queues, placed.orders) AS places (epoch, queue_name, claim_order)
        CROSS JOIN LATERAL (
            SELECT job.claim_order
            FROM jobs_active AS job
            WHERE @is_pending_in(job, places.epoch, places.queue_name, chosen.tenant_id)
                AND job.claim_order >= places.claim_order
            ORDER BY job.claim_order
        ) AS behind
        LIMIT %(counted)s::integer
    ) AS first
) AS bounded
LEFT JOIN queue_config ON queue_config.queue_name = waiting.queue_name
ORDER BY waiting_since,
    chosen.tenant_id
