-- observe/count_pending: count the pending jobs in the epochs that claims scan, up to `limit`.
--
-- limit  int  at least 1
--
-- The count is bounded, so its cost does not grow with the queue. Kept epochs are not counted.
--
-- Returns `pending`, at most `limit`.
-- Index   jobs_active_claim
SELECT count(*)::integer AS pending
FROM (
    SELECT jobs_active.epoch
    FROM jobs_active
    WHERE jobs_active.epoch >= (SELECT jobs_epoch_low.last_value FROM jobs_epoch_low)
        AND jobs_active.status = 'pending'
    ORDER BY jobs_active.epoch
    LIMIT %(limit)s::integer
) AS bounded


-- observe/read_queues: read the state of each queue: pending and running jobs, workers, target, pause.
--
-- limit         int       count each queue's pending jobs up to this number
-- unresponsive_after  interval  ignore workers that have sent no heartbeat for this long
-- target        interval  the target of a queue that sets none
-- only          text      only this queue; null for all
--
-- Returns one row for each queue that has pending or running jobs, is paused, or has a worker; see QueueState for
-- the columns. `slots` is the jobs that its workers are running, plus those that they could start, in the
-- queue's pools. Wait times come from read_waits.
-- Index   jobs_active_claim, jobs_active_running
WITH RECURSIVE live AS (
    @live_queues()
),
kept AS (
    @kept_queues(floor.epoch < (SELECT last_value FROM jobs_epoch_low))
),
-- Pending jobs are counted up to the limit in each epoch, then summed.
waiting AS (
    SELECT counted.queue_name,
        sum(counted.pending) AS pending
    FROM (
        SELECT live.queue_name,
            bounded.pending
        FROM live
        CROSS JOIN LATERAL (
            SELECT count(*) AS pending
            FROM (
                SELECT
                FROM jobs_active
                WHERE jobs_active.epoch = live.epoch
                    AND jobs_active.queue_name = live.queue_name
                    AND jobs_active.status = 'pending'
                ORDER BY jobs_active.tenant_id
                LIMIT %(limit)s::integer
            ) AS first
        ) AS bounded
        UNION ALL
        SELECT kept.queue_name,
            bounded.pending
        FROM kept
        CROSS JOIN LATERAL (
            SELECT count(*) AS pending
            FROM (
                SELECT
                FROM claim_floors
                CROSS JOIN LATERAL (
                    SELECT
                    FROM jobs_active
                    WHERE @is_pending_in(jobs_active, kept.epoch, kept.queue_name, claim_floors.tenant_id)
                        AND (jobs_active.claim_order, jobs_active.id) >= (claim_floors.claim_order, claim_floors.job_id)
                    ORDER BY jobs_active.claim_order, jobs_active.id
                    LIMIT %(limit)s::integer
                ) AS behind
                WHERE claim_floors.generation = (SELECT jobs_floors.last_value FROM jobs_floors)
                    AND claim_floors.epoch = kept.epoch
                    AND claim_floors.queue_name = kept.queue_name
                LIMIT %(limit)s::integer
            ) AS first
        ) AS bounded
    ) AS counted
    WHERE counted.pending > 0
        AND (%(only)s::text IS NULL OR counted.queue_name = %(only)s::text)
    GROUP BY counted.queue_name
),
owned AS (
    SELECT jobs_active.queue_name,
        count(*) AS running
    FROM jobs_active
    WHERE @is_running(jobs_active)
    GROUP BY jobs_active.queue_name
),
served AS (
    SELECT queue.queue_name,
        count(*) FILTER (WHERE NOT job_workers.is_draining) AS workers,
        count(*) FILTER (WHERE job_workers.is_draining) AS draining,
        sum(coalesce((job_workers.slots -> queue.queue_name -> 'all')::integer, job_workers.concurrency)) AS slots,
        sum(coalesce((job_workers.slots -> queue.queue_name -> 'free')::integer, job_workers.concurrency - job_workers.running)) AS free,
        min((job_workers.slots -> queue.queue_name -> 'shrunk_for')::bigint) AS shrunk_for
    FROM job_workers
    CROSS JOIN LATERAL unnest(job_workers.queues) AS queue (queue_name)
    WHERE job_workers.heartbeat_at > clock_timestamp() - %(unresponsive_after)s::interval
    GROUP BY queue.queue_name
),
names AS (
    SELECT waiting.queue_name FROM waiting
    UNION
    SELECT owned.queue_name FROM owned
    UNION
    SELECT served.queue_name FROM served
    UNION
    SELECT queue_config.queue_name FROM queue_config WHERE queue_config.paused
)
SELECT names.queue_name,
    coalesce(queue_config.paused, false) AS is_paused,
    least(coalesce(waiting.pending, 0), %(limit)s::integer)::integer AS pending,
    coalesce(owned.running, 0)::integer AS running,
    coalesce(served.workers, 0)::integer AS workers,
    coalesce(served.draining, 0)::integer AS draining,
    coalesce(served.slots, 0)::integer AS slots,
    coalesce(served.free, 0)::integer AS free,
    served.shrunk_for,
    coalesce(queue_config.target, %(target)s::interval) AS target,
    coalesce(queue_config.paused_by, '') AS paused_by,
    coalesce(queue_config.pause_reason, '') AS pause_reason,
    clock_timestamp() - queue_config.paused_at AS paused_for,
    queue_config.paused_until - clock_timestamp() AS resumes_in
FROM names
LEFT JOIN waiting ON waiting.queue_name = names.queue_name
LEFT JOIN owned ON owned.queue_name = names.queue_name
LEFT JOIN served ON served.queue_name = names.queue_name
LEFT JOIN queue_config ON queue_config.queue_name = names.queue_name
WHERE %(only)s::text IS NULL OR names.queue_name = %(only)s::text
ORDER BY names.queue_name


-- observe/read_waits: find the oldest pending job of each queue, wherever it is in the backlog.
--
-- walked   int       maximum (tenant, priority) pairs to visit per queue
-- only     text      only this queue; null for all
-- tenants  bigint[]  only these tenants; null for all
--
-- With priority aging, this is the oldest of the jobs that will be claimed next. A job behind them can be older
-- only by the wait time that its lower priority is worth.
--
-- Returns `queue_name`, `age` (how long the oldest job has been due), `ungated_age` (the same among the jobs that
-- have not waited for a limit or a group), `tenants` (their ids, without 0), `first_tenant` (that of the oldest
-- job), and `longest_tenants` with their `longest_ages`, for each queue that has pending jobs.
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
    @tenants_of(found) AS tenants,
    (array_agg(found.tenant_id ORDER BY found.scheduled_at))[1] AS first_tenant,
    clock_timestamp() - min(found.ungated_at) AS ungated_age,
    (array_agg(found.tenant_id ORDER BY found.scheduled_at, found.tenant_id))[1:100] AS longest_tenants,
    (array_agg(clock_timestamp() - found.scheduled_at ORDER BY found.scheduled_at, found.tenant_id))[1:100] AS longest_ages
FROM found
GROUP BY found.queue_name


-- observe/count_unfinished: count the jobs that are neither pending nor running, by queue and status.
--
-- waiting  int  count up to this many waiting jobs, those due soonest
-- blocked  int  count up to this many blocked jobs
--
-- Returns `queue_name`, `status` and `jobs` for each combination that has jobs.
-- Index   jobs_active_waiting, jobs_active_held_by
SELECT counted.queue_name,
    counted.status::text AS status,
    count(*)::integer AS jobs
FROM (
    (
        SELECT jobs_active.queue_name,
            jobs_active.status
        FROM jobs_active
        WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
        ORDER BY jobs_active.scheduled_at
        LIMIT %(waiting)s::integer
    )
    UNION ALL
    (
        SELECT jobs_active.queue_name,
            jobs_active.status
        FROM jobs_active
        WHERE jobs_active.held_by IS NOT NULL
        ORDER BY jobs_active.held_by
        LIMIT %(blocked)s::integer
    )
) AS counted
GROUP BY counted.queue_name,
    counted.status
ORDER BY counted.queue_name,
    counted.status


-- observe/read_pending: count the pending jobs of a queue by name, with the top tenants for each.
--
-- queue  text
-- most   int   maximum number of pending jobs to read, in tenant order
--
-- Returns one row per job name; see PendingJobs for the columns.
-- Index   jobs_active_claim
WITH epochs AS MATERIALIZED (
    @claimable_epochs()
),
pending AS (
    SELECT found.job_name,
        found.tenant_id,
        found.scheduled_at
    FROM epochs
    CROSS JOIN LATERAL (
        SELECT jobs_active.job_name,
            jobs_active.tenant_id,
            jobs_active.scheduled_at
        FROM jobs_active
        WHERE jobs_active.epoch = epochs.epoch
            AND jobs_active.queue_name = %(queue)s::text
            AND jobs_active.status = 'pending'
        ORDER BY jobs_active.tenant_id
        LIMIT %(most)s::integer
    ) AS found
    LIMIT %(most)s::integer
),
counted AS (
    SELECT pending.job_name,
        pending.tenant_id,
        count(*) AS jobs,
        min(pending.scheduled_at) AS oldest
    FROM pending
    GROUP BY pending.job_name,
        pending.tenant_id
)
SELECT counted.job_name,
    sum(counted.jobs)::integer AS jobs,
    clock_timestamp() - min(counted.oldest) AS oldest_age,
    (array_agg(counted.tenant_id ORDER BY counted.jobs DESC, counted.tenant_id))[1:3] AS tenants,
    (array_agg(counted.jobs ORDER BY counted.jobs DESC, counted.tenant_id))[1:3] AS tenant_jobs
FROM counted
GROUP BY counted.job_name
ORDER BY sum(counted.jobs) DESC,
    counted.job_name


-- observe/read_demand: count the pending and running jobs of each queue by name.
--
-- queues  text[]  the queues whose pending jobs to read
-- most    int     maximum number of pending jobs to read per queue, in tenant order
--
-- Returns one row per queue and job name; see Demand for the columns.
-- Index   jobs_active_claim, jobs_active_running
WITH epochs AS MATERIALIZED (
    @claimable_epochs()
),
jobs AS (
    SELECT asked.queue_name,
        pending.job_name,
        pending.scheduled_at,
        true AS is_pending
    FROM unnest(%(queues)s::text[]) AS asked (queue_name)
    CROSS JOIN LATERAL (
        SELECT found.job_name,
            found.scheduled_at
        FROM epochs
        CROSS JOIN LATERAL (
            SELECT jobs_active.job_name,
                jobs_active.scheduled_at
            FROM jobs_active
            WHERE jobs_active.epoch = epochs.epoch
                AND jobs_active.queue_name = asked.queue_name
                AND jobs_active.status = 'pending'
            ORDER BY jobs_active.tenant_id
            LIMIT %(most)s::integer
        ) AS found
        LIMIT %(most)s::integer
    ) AS pending
    UNION ALL
    SELECT jobs_active.queue_name,
        jobs_active.job_name,
        jobs_active.scheduled_at,
        false
    FROM jobs_active
    WHERE @is_running(jobs_active)
)
SELECT jobs.queue_name,
    jobs.job_name,
    count(*) FILTER (WHERE jobs.is_pending) AS pending,
    count(*) FILTER (WHERE NOT jobs.is_pending) AS running,
    clock_timestamp() - min(jobs.scheduled_at) FILTER (WHERE jobs.is_pending) AS oldest_pending_age
FROM jobs
GROUP BY jobs.queue_name,
    jobs.job_name
