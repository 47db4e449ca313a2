-- 0019_plans: cached plans behind a pooler. Written by `make plans`; see sql/plans.py.
--
-- Locks: no table.

CREATE FUNCTION pgjobs_plan_claim_jobs_36c36c1c(bigint, text, integer, timestamptz, integer, float8, integer, boolean, integer, float8, text, interval)
RETURNS TABLE ("id" bigint, "job_name" text, "tenant_id" bigint, "queue_name" text, "priority" smallint, "claim_order" bigint, "fence_token" bigint, "attempt" integer, "max_attempts" integer, "claims" integer, "payload" text, "payload_version" smallint, "meta" text, "losses" smallint, "group_key" text, "refused_by" text, "waited_ms" bigint, "created_us" bigint, "last_tenant" bigint, "carry" bigint, "reach" double precision, "mean_weight" double precision, "sole_tenant" bigint, "is_truncated" boolean, "capped" bigint[])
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
    RETURNING job.id, job.job_name, job.tenant_id, job.queue_name, job.priority, job.claim_order,
        job.fence_token, greatest(job.attempt, 1) AS attempt, job.max_attempts, job.claims,
        job.payload::text AS payload,
        job.payload_version, job.losses, job.group_key,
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
        (date_part('epoch', job.created_at) * 1000000)::bigint AS created_us
)
SELECT claimed.id, claimed.job_name, claimed.tenant_id, claimed.queue_name, claimed.priority,
claimed.claim_order, claimed.fence_token, claimed.attempt, claimed.max_attempts, claimed.claims,
claimed.payload, claimed.payload_version, claimed.meta, claimed.losses, claimed.group_key,
claimed.refused_by, claimed.waited_ms, claimed.created_us, seen.last_tenant, seen.carry, seen.reach,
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

CREATE FUNCTION pgjobs_plan_claim_jobs_of_tenant_3b702b86(text, bigint, timestamptz, integer, text, interval)
RETURNS TABLE ("id" bigint, "job_name" text, "tenant_id" bigint, "queue_name" text, "priority" smallint, "claim_order" bigint, "fence_token" bigint, "attempt" integer, "max_attempts" integer, "claims" integer, "payload" text, "payload_version" smallint, "meta" text, "losses" smallint, "group_key" text, "refused_by" text, "waited_ms" bigint, "created_us" bigint, "served" bigint, "is_alone" boolean, "is_capped" boolean, "is_drained" boolean, "next_due" interval)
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
    RETURNING job.id, job.job_name, job.tenant_id, job.queue_name, job.priority, job.claim_order,
        job.fence_token, greatest(job.attempt, 1) AS attempt, job.max_attempts, job.claims,
        job.payload::text AS payload,
        job.payload_version, job.losses, job.group_key,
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
        (date_part('epoch', job.created_at) * 1000000)::bigint AS created_us
)
SELECT claimed.id, claimed.job_name, claimed.tenant_id, claimed.queue_name, claimed.priority,
claimed.claim_order, claimed.fence_token, claimed.attempt, claimed.max_attempts, claimed.claims,
claimed.payload, claimed.payload_version, claimed.meta, claimed.losses, claimed.group_key,
claimed.refused_by, claimed.waited_ms, claimed.created_us, seen.served, seen.is_alone, seen.is_capped, seen.is_drained, seen.next_due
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

CREATE FUNCTION pgjobs_plan_poll_queues_d378e2c5(integer)
RETURNS TABLE ("queues" text[], "unpaused" text[], "next_due" interval)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY SELECT coalesce(array_agg(pending.queue_name), '{}') AS queues,
    coalesce(array_agg(pending.queue_name) FILTER (WHERE NOT EXISTS (SELECT FROM queue_config WHERE queue_config.queue_name = pending.queue_name AND queue_config.paused)), '{}') AS unpaused,
    (
        SELECT jobs_active.scheduled_at
        FROM jobs_active
        WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
            AND jobs_active.scheduled_at >= (SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor)
        ORDER BY jobs_active.scheduled_at
        LIMIT 1
    ) - clock_timestamp() AS next_due
FROM (WITH RECURSIVE live AS (SELECT last_value AS epoch, '' AS queue_name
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
) AS next), kept AS (SELECT 0::bigint AS epoch, '' AS queue_name
UNION ALL
SELECT next.epoch, next.queue_name
FROM kept
CROSS JOIN LATERAL (
    SELECT floor.epoch, floor.queue_name
    FROM claim_floors AS floor
    WHERE floor.generation = (SELECT last_value FROM jobs_floors)
        AND true
        AND (floor.epoch, floor.queue_name) > (kept.epoch, kept.queue_name)
    ORDER BY floor.epoch, floor.queue_name
    LIMIT 1
) AS next)
SELECT queue_name FROM (TABLE live UNION ALL TABLE kept) AS found WHERE queue_name <> '' LIMIT $1::integer) AS pending;
END
$$;

CREATE FUNCTION pgjobs_plan_stage_jobs_16c6d7e2(timestamptz, integer)
RETURNS TABLE ("staged" integer, "next_due" interval)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH due AS MATERIALIZED (
    SELECT jobs_active.ctid
    FROM jobs_active
    WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
        AND jobs_active.scheduled_at <= coalesce($1::timestamptz, statement_timestamp())
        AND jobs_active.scheduled_at >= ANY (ARRAY(SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor))
    ORDER BY jobs_active.scheduled_at
    LIMIT $2::integer
    FOR NO KEY UPDATE SKIP LOCKED
),
staged AS (
    UPDATE jobs_active
    SET status = 'pending',
        epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch)
    WHERE jobs_active.ctid = ANY (ARRAY(SELECT due.ctid FROM due))
        AND jobs_active.locked_at IS NULL
    RETURNING jobs_active.id
)
SELECT counted.staged,
    CASE
        WHEN counted.staged = $2::integer THEN interval '0'
        ELSE (
            SELECT greatest(
                interval '0',
                jobs_active.scheduled_at - coalesce($1::timestamptz, clock_timestamp())
            )
            FROM jobs_active
            WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
                AND jobs_active.scheduled_at > coalesce($1::timestamptz, statement_timestamp())
            ORDER BY jobs_active.scheduled_at
            LIMIT 1
        )
    END AS next_due
FROM (SELECT count(*)::integer AS staged FROM staged) AS counted;
END
$$;

CREATE FUNCTION pgjobs_plan_complete_jobs_bf27fd17(bigint[], bigint[], jsonb[], text[], text, timestamptz)
RETURNS TABLE ("id" bigint, "status" job_status, "batch_id" bigint)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH finished AS (
    DELETE FROM jobs_active
    USING (
        SELECT unordered.id,
            unordered.fence_token,
            unordered.result,
            unordered.log
        FROM unnest(
            $1::bigint[],
            $2::bigint[],
            $3::jsonb[],
            $4::text[]
        ) AS unordered (id, fence_token, result, log)
        ORDER BY unordered.id
    ) AS given
    WHERE jobs_active.id = given.id
    AND jobs_active.fence_token = given.fence_token
    AND jobs_active.locked_by = $5::text
    AND jobs_active.status = 'running'
        AND (NOT jobs_active.cancel_requested OR ((jobs_active.meta ? 'celery') OR (SELECT job_cursors.cursor -> '$receipt' FROM job_cursors WHERE job_cursors.job_id = jobs_active.id) IS NOT NULL))
    RETURNING jobs_active.id, jobs_active.tenant_id, jobs_active.job_name, jobs_active.queue_name, jobs_active.priority,
    jobs_active.created_at, jobs_active.scheduled_at, jobs_active.expires_at, jobs_active.started_at,
    jobs_active.fence_token, jobs_active.locked_by, jobs_active.locked_at,
    jobs_active.attempt, jobs_active.max_attempts, jobs_active.claims, jobs_active.generation,
    jobs_active.idempotency_key, jobs_active.group_key, jobs_active.batch_id, jobs_active.payload, jobs_active.payload_version, jobs_active.meta,
        'completed' AS status,
        coalesce($6::timestamptz, clock_timestamp()) AS finished_at,
        NULL AS error_class,
        NULL AS error_message,
        NULL AS fingerprint,
        given.result,
        given.log
)
INSERT INTO jobs_completed (
    id, tenant_id, job_name, queue_name, priority,
    created_at, scheduled_at, expires_at, started_at,
    fence_token, locked_by, locked_at,
    attempt, max_attempts, claims, generation,
    idempotency_key, group_key, batch_id, payload, payload_version, meta,
    status, completed_at, error_class, error_message, fingerprint, result, log
)
SELECT finished.id, finished.tenant_id, finished.job_name, finished.queue_name, finished.priority,
finished.created_at, finished.scheduled_at, finished.expires_at, finished.started_at,
finished.fence_token, finished.locked_by, finished.locked_at,
finished.attempt, finished.max_attempts, finished.claims, finished.generation,
finished.idempotency_key, finished.group_key, finished.batch_id, finished.payload, finished.payload_version, finished.meta,
    finished.status::job_status,
    finished.finished_at,
    finished.error_class,
    finished.error_message,
    finished.fingerprint,
    finished.result::jsonb,
    finished.log
FROM finished
RETURNING id,
    status,
    CASE
        WHEN jobs_completed.status = 'completed' AND NOT (jobs_completed.batch_id IS NOT NULL) AND jobs_completed.group_key IS NULL THEN NULL
        WHEN true THEN pgjobs_after_end(jobs_completed)
        ELSE pgjobs_after_end(jsonb_populate_record(jobs_completed, '{"status": "completed"}'))
    END AS batch_id;
END
$$;

CREATE FUNCTION pgjobs_plan_find_maintenance_work_e0cd48de()
RETURNS TABLE ("service" text, "has_work" boolean, "mark" text)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH pending AS MATERIALIZED (
    SELECT array_agg(queue_name) AS queues FROM (WITH RECURSIVE live AS (SELECT last_value AS epoch, '' AS queue_name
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
    ) AS next), kept AS (SELECT 0::bigint AS epoch, '' AS queue_name
    UNION ALL
    SELECT next.epoch, next.queue_name
    FROM kept
    CROSS JOIN LATERAL (
        SELECT floor.epoch, floor.queue_name
        FROM claim_floors AS floor
        WHERE floor.generation = (SELECT last_value FROM jobs_floors)
            AND true
            AND (floor.epoch, floor.queue_name) > (kept.epoch, kept.queue_name)
        ORDER BY floor.epoch, floor.queue_name
        LIMIT 1
    ) AS next)
    SELECT queue_name FROM (TABLE live UNION ALL TABLE kept) AS found WHERE queue_name <> '' LIMIT NULL) AS listed WHERE NOT EXISTS (SELECT FROM queue_config WHERE queue_config.queue_name = listed.queue_name AND queue_config.paused)
),
facts AS MATERIALIZED (
    SELECT (SELECT last_value FROM jobs_fence) AS claims,
        (SELECT last_value FROM jobs_epoch) AS epoch,
        (SELECT last_value FROM jobs_running_epoch) AS running_epoch,
        EXISTS (SELECT FROM pgjobs_steps WHERE is_watched) AS is_workflow_waiting,
        EXISTS (SELECT FROM queue_config WHERE queue_config.paused_until <= statement_timestamp()) AS is_queue_resuming,
        CASE WHEN current_setting('track_counts')::boolean THEN (
            SELECT sum(pg_stat_get_tuples_inserted(id) + pg_stat_get_tuples_updated(id) + pg_stat_get_tuples_deleted(id))::text
            FROM unnest(ARRAY['jobs_active'::regclass, 'job_batches'::regclass]) AS id
        ) ELSE clock_timestamp()::text END AS writes
)
SELECT work.service, work.has_work IS TRUE AS has_work, work.mark
FROM pending, facts, LATERAL (VALUES
    ('reaper', (SELECT true FROM jobs_active WHERE jobs_active.status = 'running'
        AND jobs_active.epoch >= (SELECT jobs_running_epoch_low.last_value FROM jobs_running_epoch_low)
        AND jobs_active.locked_at IS NOT NULL ORDER BY epoch LIMIT 1), NULL),
    ('pauses', facts.is_queue_resuming
        OR EXISTS (SELECT FROM pgjobs_job_pauses AS pause WHERE pause.paused_until <= statement_timestamp())
        OR EXISTS (SELECT held.gate
        FROM (WITH RECURSIVE lines AS (
            SELECT 'job-pause ' COLLATE "C" AS gate
            UNION ALL
            SELECT next.held_by FROM lines CROSS JOIN LATERAL (SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > lines.gate AND jobs_active.held_by < (rtrim('job-pause ') || '!') ORDER BY jobs_active.held_by LIMIT 1) AS next
        )
        SELECT lines.gate FROM lines WHERE lines.gate <> 'job-pause ') AS held
        WHERE held.gate <> ALL (ARRAY(SELECT 'job-pause ' || pause.job_name FROM pgjobs_job_pauses AS pause))), NULL),
    ('stager', facts.is_queue_resuming
        OR (
            SELECT jobs_active.scheduled_at
            FROM jobs_active
            WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
                AND jobs_active.scheduled_at >= (SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor)
            ORDER BY jobs_active.scheduled_at
            LIMIT 1
        ) <= statement_timestamp()
        OR EXISTS (SELECT FROM job_workers WHERE job_workers.idle_queues && pending.queues),
        pending.queues::text || (SELECT concat(max(idle_since), sum(cardinality(job_workers.queues))) FROM job_workers)),
    ('resumer', EXISTS (SELECT FROM pgjobs_messages WHERE is_new), NULL),
    ('waits', false, CASE WHEN facts.is_workflow_waiting THEN facts.writes END),
    ('breakers', ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'breaker ' AND jobs_active.held_by < (rtrim('breaker ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR EXISTS (
        SELECT FROM breakers
        WHERE breakers.state <> 'closed' OR (SELECT failures FROM (
            SELECT coalesce(sum(outcome_counts.successes), 0)::integer AS successes,
                coalesce(sum(outcome_counts.failures), 0)::integer AS failures
            FROM outcome_counts
            WHERE outcome_counts.subject = 'breaker ' || breakers.name
                AND outcome_counts.counted_at > greatest(breakers.changed_at, CASE breakers.state WHEN 'closed' THEN clock_timestamp() - breakers.period END)
        ) AS counted) > 0
    ), (SELECT string_agg(xmin::text, ' ') FROM breakers WHERE keyed_by IS NULL)),
    ('gate changes', EXISTS (SELECT FROM pgjobs_gate_changes) OR EXISTS (SELECT FROM job_seats WHERE (SELECT jobs_active.fence_token FROM jobs_active WHERE jobs_active.id = job_seats.job_id) IS DISTINCT FROM job_seats.fence_token),
        concat(CASE WHEN facts.is_workflow_waiting OR (SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > '' ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL THEN facts.claims END,
            (SELECT array_agg(limits) FROM limits))),
    ('gates', ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'limit ' AND jobs_active.held_by < (rtrim('limit ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'group ' AND jobs_active.held_by < (rtrim('group ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'key ' AND jobs_active.held_by < (rtrim('key ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL)
        OR (SELECT min(expires_at) FROM limit_uses) < statement_timestamp(),
        CASE WHEN ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'job ' AND jobs_active.held_by < (rtrim('job ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'batch ' AND jobs_active.held_by < (rtrim('batch ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) THEN facts.claims::text || facts.writes END),
    ('scheduler', EXISTS (SELECT FROM cron_schedules WHERE cron_schedules.enabled AND cron_schedules.removed_at IS NULL AND (
        cron_schedules.next_run_at IS NULL
        OR cron_schedules.next_run_at <= statement_timestamp()
        OR (cron_schedules.queued_slot_at IS NOT NULL AND NOT ((SELECT probed.id FROM jobs_active AS probed WHERE probed.id = cron_schedules.last_job_id) IS NOT NULL))
    )), NULL),
    ('children', EXISTS (SELECT FROM job_keys WHERE (job_keys.tenant_id = 0 AND job_keys.job_name = 'pgjobs: sweep' AND job_keys.taken_at <= statement_timestamp())), NULL),
    ('bulk acts', EXISTS (SELECT FROM bulk_acts WHERE ended_at IS NULL), NULL),
    ('epochs', (SELECT jobs_active.epoch FROM jobs_active WHERE jobs_active.epoch > facts.epoch AND status = 'pending' ORDER BY jobs_active.epoch LIMIT 1) IS NOT NULL
        OR (SELECT jobs_active.epoch FROM jobs_active WHERE jobs_active.epoch > facts.running_epoch AND locked_at IS NOT NULL ORDER BY jobs_active.epoch LIMIT 1) IS NOT NULL,
        concat_ws(' ', CASE WHEN EXISTS (SELECT FROM kept_epochs) THEN facts.claims ELSE facts.claims / 500 END,
            (SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor), facts.epoch, facts.running_epoch))
) AS work (service, has_work, mark);
END
$$;
