-- 0040_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

CREATE FUNCTION pgjobs_plan_claim_jobs_006ae689(bigint, text, integer, timestamptz, integer, float8, integer, boolean, integer, float8, text, interval)
RETURNS TABLE ("id" bigint, "job_name" text, "tenant_id" bigint, "queue_name" text, "priority" smallint, "claim_order" bigint, "fence_token" bigint, "attempt" integer, "max_attempts" integer, "claims" integer, "payload" text, "payload_version" smallint, "meta" text, "losses" smallint, "group_key" text, "refused_by" text, "waited_ms" bigint, "created_us" bigint, "expires_in" double precision, "has_key" boolean, "last_tenant" bigint, "carry" bigint, "reach" double precision, "mean_weight" double precision, "sole_tenant" bigint, "is_truncated" boolean, "capped" bigint[])
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH tenants AS MATERIALIZED (
    SELECT tenant_id,
        row_number() OVER (ORDER BY tenant_id <= $1::bigint, tenant_id) AS step,
        array_agg(epoch) AS epochs,
        array_agg(claim_order) AS claim_orders,
        array_agg(job_id) AS ids
    FROM (
        SELECT tenant_id, epoch, claim_order, job_id
        FROM tenants_with_jobs($2::text, $1::bigint, $3::integer)
        ORDER BY tenant_id, claim_order, job_id
    ) AS front
    GROUP BY tenant_id
    ORDER BY step
    LIMIT $3::integer
),
clock AS MATERIALIZED (
    SELECT now, (extract(epoch FROM now - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint AS milliseconds
    FROM (SELECT coalesce($4::timestamptz, clock_timestamp()) AS now) AS read
),
running_epochs AS MATERIALIZED (
    SELECT newest.last_value AS newest,
        ARRAY(SELECT generate_series(oldest.last_value, newest.last_value)) AS all_of_them
    FROM jobs_running_epoch_low AS oldest,
        jobs_running_epoch AS newest
),
entitled AS MATERIALIZED (
    SELECT tenants.tenant_id,
        tenants.step,
        coalesce(
            config.quota_weight * power(2.0::float8, config.priority_boost),
            $5::integer
        )::float8 AS weight,
        (
            SELECT count(*)
            FROM jobs_active AS job
            WHERE job.epoch = ANY ((SELECT all_of_them FROM running_epochs)::bigint[])
                AND job.tenant_id = tenants.tenant_id
                AND job.queue_name = $2::text
                AND job.locked_at IS NOT NULL
        ) AS running,
        config.max_concurrent_jobs IS NOT NULL AS is_capped,
        CASE
            WHEN config.max_concurrent_jobs IS NULL THEN 2147483647
            ELSE room_under_cap(config.tenant_id)
        END AS room
    FROM tenants
    LEFT JOIN tenant_config AS config ON config.tenant_id = tenants.tenant_id
),
totals AS MATERIALIZED (
    SELECT count(*) >= $3::integer AS is_truncated,
        (array_agg(tenant_id ORDER BY step DESC))[1] AS last_tenant,
        CASE WHEN count(*) = 1 THEN min(tenant_id) END AS sole_tenant,
        coalesce(array_agg(tenant_id) FILTER (WHERE is_capped), '{}') AS capped,
        avg(weight) FILTER (WHERE room > 0) AS mean_weight,
        sum(weight) FILTER (WHERE room > 0) AS weight,
        sum(running) FILTER (WHERE room > 0) AS running,
        CASE
            WHEN count(*) >= $3::integer
                THEN sum(weight) FILTER (WHERE room > 0) / $6::float8
                    * greatest(1, $7::integer / $3::integer::float8)
            ELSE $7::integer
        END AS jobs
    FROM entitled
),
needs AS (
    SELECT entitled.tenant_id,
        entitled.step,
        entitled.room,
        totals.jobs,
        least(
            entitled.room,
            greatest(0, (totals.running + totals.jobs) * entitled.weight / totals.weight - entitled.running)
        ) AS need
    FROM entitled
    CROSS JOIN totals
    WHERE entitled.room > 0
),
shares AS (
    SELECT tenant_id,
        step,
        room,
        need * jobs / nullif(sum(need) OVER (), 0) AS share,
        sum(need) OVER (ORDER BY step) * jobs / nullif(sum(need) OVER (), 0) AS reach
    FROM needs
),
quotas AS MATERIALIZED (
    SELECT tenants.tenant_id, tenants.step, tenants.epochs, tenants.claim_orders, tenants.ids,
        shares.share, shares.reach,
        least(
            shares.room,
            CASE
                WHEN $8::boolean THEN $7::integer
                WHEN $9::integer > 0 AND tenants.tenant_id - 1 = $1::bigint THEN $9::integer
                ELSE floor(shares.reach + $10::float8) - floor(shares.reach - shares.share + $10::float8)
            END
        )::integer AS quota
    FROM shares
    JOIN tenants ON tenants.step = shares.step
    ORDER BY tenants.step
),
picked AS MATERIALIZED (
    SELECT job.ctid, quotas.step
    FROM quotas
    CROSS JOIN LATERAL (
        SELECT urgent.ctid
        FROM generate_subscripts(quotas.epochs, 1) AS n
        CROSS JOIN LATERAL (
            SELECT job.ctid
            FROM jobs_active AS job
            WHERE job.epoch = quotas.epochs[n]
            AND job.queue_name = $2::text
            AND job.tenant_id = quotas.tenant_id
            AND job.status = 'pending'
                AND (job.claim_order, job.id) >= (quotas.claim_orders[n], quotas.ids[n])
                AND job.claim_order <= coalesce(
                    CASE WHEN NOT $8::boolean THEN quotas.claim_orders[n + 1] END,
                    9223372036854775807
                )
                AND NOT (job.expires_at IS NOT NULL AND job.expires_at <= (SELECT now FROM clock) AND job.started_at IS NULL)
            ORDER BY job.claim_order, job.id
            LIMIT quotas.quota
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS urgent
        LIMIT quotas.quota
    ) AS job
    WHERE quotas.quota > 0
    LIMIT $7::integer
),
last AS (
    SELECT quotas.tenant_id, quotas.reach, quotas.share,
        CASE WHEN $8::boolean THEN 0 ELSE quotas.quota - taken.jobs END AS carry
    FROM (
        SELECT step, count(*) AS jobs, sum(count(*)) OVER () AS total
        FROM picked
        GROUP BY step
        ORDER BY step DESC
        LIMIT 1
    ) AS taken
    JOIN quotas ON quotas.step = taken.step
    WHERE taken.total = $7::integer
        AND ($8::boolean OR (SELECT is_truncated FROM totals))
),
claimed AS (
    UPDATE jobs_active AS job
    SET status = 'running',
        epoch = (SELECT newest FROM running_epochs),
        attempt = (job.attempt + (NOT (job.max_attempts = 1))::integer),
        claims = job.claims + 1,
        locked_by = $11::text,
        locked_at = (SELECT now FROM clock),
        started_at = coalesce(job.started_at, (SELECT now FROM clock)),
        lease_expires = (SELECT now FROM clock) + $12::interval,
        fence_token = nextval('jobs_fence') << 16 | floor(random() * 65536)::bigint,
        priority = job.priority
    WHERE job.ctid = ANY (ARRAY(SELECT ctid FROM picked))
        AND job.locked_at IS NULL
    RETURNING job.id, job.job_name, job.tenant_id, job.queue_name, job.priority, job.claim_order, job.fence_token, job.max_attempts, job.claims, job.payload_version, job.losses, job.group_key,
        greatest(job.attempt, 1) AS attempt,
        job.payload::text AS payload,
        coalesce(
            (
                SELECT jsonb_object_agg(held.job_name, 'job-pause ' || pause.job_name)
                FROM pgjobs_job_pauses AS pause
                CROSS JOIN LATERAL unnest(pause.job_names) AS held (job_name)
            ) ->> job.job_name,
            (
                SELECT jsonb_object_agg(held.job_name, 'breaker ' || breakers.name)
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
        (date_part('epoch', job.created_at) * 1000000)::bigint AS created_us,
        CASE WHEN job.expires_at > job.locked_at THEN date_part('epoch', job.expires_at) - date_part('epoch', job.locked_at) END AS expires_in,
        (coalesce(coalesce(job.meta ->> 'shared_key', job.idempotency_key, job.meta ->> 'former_key', job.meta ->> 'expired_key'), job.meta ->> 'key_gate') IS NOT NULL) AS has_key
)
SELECT claimed.id, claimed.job_name, claimed.tenant_id, claimed.queue_name, claimed.priority, claimed.claim_order, claimed.fence_token, claimed.attempt, claimed.max_attempts, claimed.claims, claimed.payload, claimed.payload_version, claimed.meta, claimed.losses, claimed.group_key, claimed.refused_by, claimed.waited_ms, claimed.created_us, claimed.expires_in, claimed.has_key, seen.last_tenant, seen.carry, seen.reach,
    seen.mean_weight, seen.sole_tenant, seen.is_truncated, seen.capped
FROM claimed
FULL JOIN (
    SELECT coalesce(last.tenant_id, totals.last_tenant, $1::bigint) AS last_tenant,
        coalesce(last.carry, 0) AS carry,
        coalesce(
            CASE WHEN last.carry > 0 THEN last.reach - last.share ELSE last.reach END,
            (SELECT max(reach) FROM quotas),
            0
        ) AS reach,
        totals.mean_weight, totals.sole_tenant, totals.is_truncated, totals.capped
    FROM totals
    LEFT JOIN last ON true
) AS seen ON false;
END
$$;

CREATE FUNCTION pgjobs_plan_claim_jobs_by_name_f06e764b(jsonb, text, text, interval)
RETURNS TABLE ("id" bigint, "job_name" text, "tenant_id" bigint, "queue_name" text, "priority" smallint, "claim_order" bigint, "fence_token" bigint, "attempt" integer, "max_attempts" integer, "claims" integer, "payload" text, "payload_version" smallint, "meta" text, "losses" smallint, "group_key" text, "refused_by" text, "waited_ms" bigint, "created_us" bigint, "expires_in" double precision, "has_key" boolean)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH clock AS MATERIALIZED (
    SELECT now, (extract(epoch FROM now - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint AS milliseconds
    FROM (SELECT clock_timestamp() AS now) AS read
),
quotas AS MATERIALIZED (
    SELECT pick.tenant_id, pick.names, pick.priority, least(pick.jobs, (SELECT room_under_cap(tenant_id) AS room FROM tenant_config WHERE tenant_id = pick.tenant_id AND max_concurrent_jobs IS NOT NULL)) AS jobs
    FROM unnest(ARRAY(SELECT jsonb_array_elements($1::jsonb))) AS given (pick)
    CROSS JOIN LATERAL jsonb_to_record(given.pick) AS pick (tenant_id bigint, names text[], jobs integer, priority integer)
),
picked AS MATERIALIZED (
    SELECT merged.ctid
    FROM quotas
    CROSS JOIN LATERAL unnest(ARRAY(
        SELECT urgent.ctid
        FROM tenants_with_jobs($2::text, quotas.tenant_id - 1, 1) AS front
        CROSS JOIN unnest(quotas.names) AS named (job_name)
        CROSS JOIN LATERAL (
            SELECT job.ctid, job.claim_order, job.id, job.priority
            FROM jobs_active AS job
            WHERE (job.status = 'pending') IS TRUE
            AND job.epoch = front.epoch
            AND job.queue_name = $2::text
            AND job.tenant_id = front.tenant_id
            AND job.claim_order >= front.claim_order
                AND job.job_name = named.job_name
                AND NOT (job.expires_at IS NOT NULL AND job.expires_at <= (SELECT now FROM clock) AND job.started_at IS NULL)
            ORDER BY job.claim_order, job.id
            LIMIT quotas.jobs
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS urgent
        WHERE front.tenant_id = quotas.tenant_id
            AND (urgent.priority < quotas.priority) IS NOT TRUE
        ORDER BY urgent.claim_order, urgent.id
        LIMIT quotas.jobs
    )) AS merged (ctid)
),
claimed AS (
    UPDATE jobs_active AS job
    SET status = 'running',
        epoch = (SELECT last_value FROM jobs_running_epoch),
        attempt = (job.attempt + (NOT (job.max_attempts = 1))::integer),
        claims = job.claims + 1,
        locked_by = $3::text,
        locked_at = (SELECT now FROM clock),
        started_at = coalesce(job.started_at, (SELECT now FROM clock)),
        lease_expires = (SELECT now FROM clock) + $4::interval,
        fence_token = nextval('jobs_fence') << 16 | floor(random() * 65536)::bigint,
        priority = job.priority
    WHERE job.ctid = ANY (ARRAY(SELECT ctid FROM picked))
        AND job.locked_at IS NULL
    RETURNING job.id, job.job_name, job.tenant_id, job.queue_name, job.priority, job.claim_order, job.fence_token, job.max_attempts, job.claims, job.payload_version, job.losses, job.group_key,
        greatest(job.attempt, 1) AS attempt,
        job.payload::text AS payload,
        coalesce(
            (
                SELECT jsonb_object_agg(held.job_name, 'job-pause ' || pause.job_name)
                FROM pgjobs_job_pauses AS pause
                CROSS JOIN LATERAL unnest(pause.job_names) AS held (job_name)
            ) ->> job.job_name,
            (
                SELECT jsonb_object_agg(held.job_name, 'breaker ' || breakers.name)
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
        (date_part('epoch', job.created_at) * 1000000)::bigint AS created_us,
        CASE WHEN job.expires_at > job.locked_at THEN date_part('epoch', job.expires_at) - date_part('epoch', job.locked_at) END AS expires_in,
        (coalesce(coalesce(job.meta ->> 'shared_key', job.idempotency_key, job.meta ->> 'former_key', job.meta ->> 'expired_key'), job.meta ->> 'key_gate') IS NOT NULL) AS has_key
)
SELECT claimed.id, claimed.job_name, claimed.tenant_id, claimed.queue_name, claimed.priority, claimed.claim_order, claimed.fence_token, claimed.attempt, claimed.max_attempts, claimed.claims, claimed.payload, claimed.payload_version, claimed.meta, claimed.losses, claimed.group_key, claimed.refused_by, claimed.waited_ms, claimed.created_us, claimed.expires_in, claimed.has_key
FROM claimed;
END
$$;

CREATE FUNCTION pgjobs_plan_claim_jobs_of_tenant_03098719(text, bigint, timestamptz, integer, text, interval)
RETURNS TABLE ("id" bigint, "job_name" text, "tenant_id" bigint, "queue_name" text, "priority" smallint, "claim_order" bigint, "fence_token" bigint, "attempt" integer, "max_attempts" integer, "claims" integer, "payload" text, "payload_version" smallint, "meta" text, "losses" smallint, "group_key" text, "refused_by" text, "waited_ms" bigint, "created_us" bigint, "expires_in" double precision, "has_key" boolean, "served" bigint, "is_alone" boolean, "is_capped" boolean, "is_drained" boolean, "next_due" interval)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH fronts AS MATERIALIZED (
    SELECT epoch, tenant_id, claim_order, job_id,
        lead(claim_order, 1, 9223372036854775807) OVER (PARTITION BY tenant_id ORDER BY claim_order, job_id) AS last
    FROM tenants_with_jobs($1::text, $2::bigint - 1, 2)
),
served AS MATERIALIZED (
    SELECT CASE WHEN min(tenant_id) = max(tenant_id) THEN min(tenant_id) ELSE $2::bigint END AS tenant_id,
        min(tenant_id) IS NOT DISTINCT FROM max(tenant_id) AS is_alone
    FROM fronts
),
clock AS MATERIALIZED (
    SELECT now, (extract(epoch FROM now - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint AS milliseconds
    FROM (SELECT coalesce($3::timestamptz, clock_timestamp()) AS now) AS read
),
cap AS MATERIALIZED (
    SELECT room_under_cap(tenant_id) AS room FROM tenant_config WHERE tenant_id = (SELECT served.tenant_id FROM served) AND max_concurrent_jobs IS NOT NULL
),
picked AS MATERIALIZED (
    SELECT urgent.ctid
    FROM fronts
    CROSS JOIN LATERAL (
        SELECT job.ctid
        FROM jobs_active AS job
        WHERE job.epoch = fronts.epoch
        AND job.queue_name = $1::text
        AND job.tenant_id = fronts.tenant_id
        AND job.status = 'pending'
            AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            AND job.claim_order <= fronts.last
            AND NOT (job.expires_at IS NOT NULL AND job.expires_at <= (SELECT now FROM clock) AND job.started_at IS NULL)
        ORDER BY job.claim_order, job.id
        LIMIT $4::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS urgent
    WHERE fronts.tenant_id = (SELECT served.tenant_id FROM served)
    LIMIT least($4::integer, (SELECT room FROM cap))
),
remainder AS MATERIALIZED (
    SELECT taken.jobs < $4::integer AND NOT EXISTS (
        SELECT FROM fronts
        CROSS JOIN LATERAL (
            SELECT FROM jobs_active AS job
            WHERE job.epoch = fronts.epoch
            AND job.queue_name = $1::text
            AND job.tenant_id = fronts.tenant_id
            AND job.status = 'pending'
                AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            ORDER BY job.claim_order, job.id
            LIMIT $4::integer
        ) AS pending
        OFFSET taken.jobs
    ) AS is_drained
    FROM (SELECT count(*) AS jobs FROM picked) AS taken
),
claimed AS (
    UPDATE jobs_active AS job
    SET status = 'running',
        epoch = (SELECT last_value FROM jobs_running_epoch),
        attempt = (job.attempt + (NOT (job.max_attempts = 1))::integer),
        claims = job.claims + 1,
        locked_by = $5::text,
        locked_at = (SELECT now FROM clock),
        started_at = coalesce(job.started_at, (SELECT now FROM clock)),
        lease_expires = (SELECT now FROM clock) + $6::interval,
        fence_token = nextval('jobs_fence') << 16 | floor(random() * 65536)::bigint,
        priority = job.priority
    WHERE job.ctid = ANY (ARRAY(SELECT ctid FROM picked))
        AND job.locked_at IS NULL
    RETURNING job.id, job.job_name, job.tenant_id, job.queue_name, job.priority, job.claim_order, job.fence_token, job.max_attempts, job.claims, job.payload_version, job.losses, job.group_key,
        greatest(job.attempt, 1) AS attempt,
        job.payload::text AS payload,
        coalesce(
            (
                SELECT jsonb_object_agg(held.job_name, 'job-pause ' || pause.job_name)
                FROM pgjobs_job_pauses AS pause
                CROSS JOIN LATERAL unnest(pause.job_names) AS held (job_name)
            ) ->> job.job_name,
            (
                SELECT jsonb_object_agg(held.job_name, 'breaker ' || breakers.name)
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
        (date_part('epoch', job.created_at) * 1000000)::bigint AS created_us,
        CASE WHEN job.expires_at > job.locked_at THEN date_part('epoch', job.expires_at) - date_part('epoch', job.locked_at) END AS expires_in,
        (coalesce(coalesce(job.meta ->> 'shared_key', job.idempotency_key, job.meta ->> 'former_key', job.meta ->> 'expired_key'), job.meta ->> 'key_gate') IS NOT NULL) AS has_key
)
SELECT claimed.id, claimed.job_name, claimed.tenant_id, claimed.queue_name, claimed.priority, claimed.claim_order, claimed.fence_token, claimed.attempt, claimed.max_attempts, claimed.claims, claimed.payload, claimed.payload_version, claimed.meta, claimed.losses, claimed.group_key, claimed.refused_by, claimed.waited_ms, claimed.created_us, claimed.expires_in, claimed.has_key, seen.served, seen.is_alone, seen.is_capped, seen.is_drained, seen.next_due
FROM claimed
FULL JOIN (
    SELECT served.tenant_id AS served,
        served.is_alone,
        EXISTS (SELECT FROM cap) AS is_capped,
        remainder.is_drained,
        CASE WHEN remainder.is_drained THEN (
            SELECT jobs_active.scheduled_at
            FROM jobs_active
            WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
                AND jobs_active.scheduled_at >= (SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor)
            ORDER BY jobs_active.scheduled_at
            LIMIT 1
        ) - clock_timestamp() END AS next_due
    FROM served, remainder
) AS seen ON false;
END
$$;
