-- claim_jobs_of_tenant: start an attempt on up to `limit` pending jobs of one tenant in one queue.
--
-- queue      text
-- tenant_id  bigint    the only tenant that had work in the previous claim
-- worker_id  text
-- limit      int       at least 1
-- lease      interval
-- now        timestamptz  null for the server's clock; only tests pass a value
--
-- The single-tenant fast path of claim_jobs, without the shares. The shared parts are explained there.
--
-- Returns a row for each claimed job, unordered, plus one with a null id that has `is_alone` (no other
-- tenant has pending jobs in the queue) and `is_capped` (the tenant has a cap). `refused_by` and `meta`
-- are as in claim_jobs.
-- Locks   the picked jobs_active rows, SKIP LOCKED, and the tenant's advisory lock if it has a cap and
--         the lock is free; until commit.
-- Index   jobs_active_claim

-- Scan two tenants, starting at this one, to find its first jobs and whether another tenant has work.
-- Jobs are taken from each epoch up to `last`, where those in the next epoch become more urgent.
WITH fronts AS MATERIALIZED (
    SELECT epoch, tenant_id, claim_order, job_id,
        lead(claim_order, 1, 9223372036854775807) OVER (PARTITION BY tenant_id ORDER BY claim_order, job_id) AS last
    FROM tenants_with_jobs(%(queue)s::text, %(tenant_id)s::bigint - 1, 2)
),
clock AS MATERIALIZED (
    SELECT now,
        (extract(epoch FROM now - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint AS milliseconds
    FROM (SELECT coalesce(%(now)s::timestamptz, clock_timestamp()) AS now) AS read
),
cap AS MATERIALIZED (
    SELECT room_under_cap(tenant_id) AS room
    FROM tenant_config
    WHERE tenant_id = %(tenant_id)s::bigint
        AND max_concurrent_jobs IS NOT NULL
),
picked AS MATERIALIZED (
    SELECT urgent.ctid
    FROM fronts
    CROSS JOIN LATERAL (
        SELECT job.ctid
        FROM jobs_active AS job
        WHERE job.epoch = fronts.epoch
            AND job.queue_name = %(queue)s::text
            AND job.tenant_id = fronts.tenant_id
            AND job.status = 'pending'
            AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            AND job.claim_order <= fronts.last
            AND (job.expires_at IS NULL OR job.expires_at > (SELECT now FROM clock) OR job.started_at IS NOT NULL)
        ORDER BY job.claim_order, job.id
        LIMIT %(limit)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS urgent
    WHERE fronts.tenant_id = %(tenant_id)s::bigint
    LIMIT least(%(limit)s::integer, (SELECT room FROM cap))
),
claimed AS (
    UPDATE jobs_active AS job
    SET status = 'running',
        epoch = (SELECT last_value FROM jobs_running_epoch),
        attempt = @attempt_of_claim(job),
        claims = job.claims + 1,
        locked_by = %(worker_id)s::text,
        locked_at = (SELECT now FROM clock),
        started_at = coalesce(job.started_at, (SELECT now FROM clock)),
        lease_expires = (SELECT now FROM clock) + %(lease)s::interval,
        fence_token = nextval('jobs_fence') << 16 | floor(random() * 65536)::bigint,
        priority = job.priority
    WHERE job.ctid = ANY (ARRAY(SELECT ctid FROM picked))
        AND job.locked_at IS NULL
    RETURNING job.id, job.job_name, job.tenant_id, job.queue_name, job.priority, job.claim_order,
        job.fence_token, greatest(job.attempt, 1) AS attempt, job.max_attempts, job.claims,
        job.payload::text AS payload,
        job.payload_version, job.losses, job.group_key,
        coalesce(
            (
                SELECT jsonb_object_agg(held.job_name, @PAUSE_GATE || pause.job_name)
                FROM pgjobs_job_pauses AS pause
                CROSS JOIN LATERAL unnest(pause.job_names) AS held (job_name)
            ) ->> job.job_name,
            (
                SELECT jsonb_object_agg(held.job_name, @BREAKER_GATE || breakers.name)
                FROM breakers
                CROSS JOIN LATERAL unnest(breakers.job_names) AS held (job_name)
                WHERE breakers.state <> 'closed'
                    AND breakers.keyed_by IS NULL
            ) ->> CASE WHEN NOT job.is_probe THEN job.job_name END
        ) AS refused_by,
        CASE
            WHEN job.meta IS NOT NULL
            THEN job.meta || jsonb_build_object('enqueued_at', job.created_at, 'began_at', job.locked_at)
        END::text AS meta,
        greatest(
            0,
            (SELECT milliseconds FROM clock) - job.claim_order - job.priority * job.priority_worth
        ) AS waited_ms,
        @microseconds(job.created_at) AS created_us
)
SELECT claimed.id, claimed.job_name, claimed.tenant_id, claimed.queue_name, claimed.priority,
    claimed.claim_order, claimed.fence_token, claimed.attempt, claimed.max_attempts, claimed.claims,
    claimed.payload, claimed.payload_version, claimed.meta, claimed.losses, claimed.group_key,
    claimed.refused_by, claimed.waited_ms, claimed.created_us, seen.is_alone, seen.is_capped
FROM claimed
FULL JOIN (
    SELECT NOT EXISTS (SELECT FROM fronts WHERE tenant_id <> %(tenant_id)s::bigint) AS is_alone,
        EXISTS (SELECT FROM cap) AS is_capped
) AS seen ON false
