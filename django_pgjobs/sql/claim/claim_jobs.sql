-- claim_jobs: start an attempt on up to `limit` pending jobs of one queue, fairly between tenants.
--
-- queue           text      one queue; claims of several queues are several statements
-- worker_id       text      unique for each start of a worker process
-- limit           int       at least 1
-- walked          int       most tenants that this claim looks at
-- lease           interval  how long the attempt is believed alive without a renewal
-- after_tenant    bigint    the walk begins behind this tenant; any number at first
-- carry           int       jobs that the tenant numbered after_tenant + 1 may still take from the
--                           last claim's allowance; 0 for none
-- mean_weight     float8    the average weight of tenants, as seen by earlier claims
-- offset          float8    in [0, 1): where the rounding of the shares starts. A sequence
--                           that fills the interval evenly makes the shares exact
-- default_weight  int       of a tenant without a row in tenant_config
-- first_takes_all  boolean  true: the first tenant may take all of the claim, whatever the weights
-- now             timestamptz  null for the server's clock; only tests pass a value
--
-- In four steps, numbered below: find the tenants with pending jobs, share out `limit` among them,
-- lock the most urgent jobs of each, make these running. An epoch is the first column of the claim
-- index, which changes now and then so that claims skip dead entries; there is usually one.
-- The functions tenants_with_jobs (a loose index scan) and room_under_cap are in
-- migrations/sql/0001_initial.up.sql. See docs/explanation/claim-protocol.md and fairness.md.
--
-- Returns a row for each claimed job, and one with a null id, in no order. That says what the walk
-- saw: `last_tenant` (that took part) and `carry` (what it may still take), `reach` (the sum of the
-- shares, up to where the next claim goes on), `mean_weight` (of those with room, or null),
-- `sole_tenant` (the only one with work, or null), `is_truncated` (perhaps more tenants than were
-- walked) and `capped` (the tenants that have a cap).
-- A job with `refused_by`, a circuit breaker, may not begin: its worker makes it blocked.
-- A job's `meta`, where it has one, comes with `enqueued_at` and `began_at`.
-- Locks   jobs_active rows while picking, SKIP LOCKED, and the advisory locks of tenants with a cap, where
--         they are free; until commit.
-- Index   jobs_active_claim, jobs_active_running (plans asserted in tests/sql/test_plans.py)

-- 1. Who has work: each tenant once, in the order of the walk, with the epochs that its jobs are in and where they
-- begin there: the most urgent first. None while the queue is paused.
WITH tenants AS MATERIALIZED (
    SELECT tenant_id,
        row_number() OVER (ORDER BY tenant_id <= %(after_tenant)s::bigint, tenant_id) AS step,
        array_agg(epoch) AS epochs,
        array_agg(claim_order) AS claim_orders,
        array_agg(job_id) AS ids
    FROM (
        SELECT tenant_id, epoch, claim_order, job_id
        FROM tenants_with_jobs(%(queue)s::text, %(after_tenant)s::bigint, %(walked)s::integer)
        ORDER BY tenant_id, claim_order, job_id
    ) AS front
    GROUP BY tenant_id
    ORDER BY step
    LIMIT %(walked)s::integer
),
clock AS MATERIALIZED (
    SELECT now,
        (extract(epoch FROM now - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint AS milliseconds
    FROM (SELECT coalesce(%(now)s::timestamptz, clock_timestamp()) AS now) AS read
),
-- Running jobs have an index and epochs of their own: they are counted in all, and begin in the newest.
running_epochs AS MATERIALIZED (
    SELECT newest.last_value AS newest,
        ARRAY(SELECT generate_series(oldest.last_value, newest.last_value)) AS all_of_them
    FROM jobs_running_epoch_low AS oldest,
        jobs_running_epoch AS newest
),
-- 2. How much for each: what a tenant's share depends on. A cap is strict: room_under_cap locks the tenant and counts
-- then, in a snapshot of its own. So it cannot miss another claim.
entitled AS MATERIALIZED (
    SELECT tenants.tenant_id,
        tenants.step,
        coalesce(
            config.quota_weight * power(2.0::float8, config.priority_boost),
            %(default_weight)s::integer
        )::float8 AS weight,
        (
            SELECT count(*)
            FROM jobs_active AS job
            WHERE job.epoch = ANY ((SELECT all_of_them FROM running_epochs)::bigint[])
                AND job.tenant_id = tenants.tenant_id
                AND job.queue_name = %(queue)s::text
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
-- Deficit round robin where there are more tenants than were walked: one of mean weight is due one
-- job a round, or limit / walked if that is more, so that shares are right between tenants that are
-- never seen together. If these are all tenants, they share `limit`.
totals AS MATERIALIZED (
    SELECT count(*) >= %(walked)s::integer AS is_truncated,
        (array_agg(tenant_id ORDER BY step DESC))[1] AS last_tenant,
        CASE WHEN count(*) = 1 THEN min(tenant_id) END AS sole_tenant,
        coalesce(array_agg(tenant_id) FILTER (WHERE is_capped), '{}') AS capped,
        avg(weight) FILTER (WHERE room > 0) AS mean_weight,
        sum(weight) FILTER (WHERE room > 0) AS weight,
        sum(running) FILTER (WHERE room > 0) AS running,
        CASE
            WHEN count(*) >= %(walked)s::integer
                THEN sum(weight) FILTER (WHERE room > 0) / %(mean_weight)s::float8
                    * greatest(1, %(limit)s::integer / %(walked)s::integer::float8)
            ELSE %(limit)s::integer
        END AS jobs
    FROM entitled
),
-- Max-min fairness: what a tenant lacks of its weight's part of all that will run then.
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
-- The jobs, divided in proportion to the needs and laid end to end on a line: `reach` is where a share ends.
shares AS (
    SELECT tenant_id,
        step,
        room,
        need * jobs / nullif(sum(need) OVER (), 0) AS share,
        sum(need) OVER (ORDER BY step) * jobs / nullif(sum(need) OVER (), 0) AS reach
    FROM needs
),
-- Systematic sampling: the line has marks at a distance of one, and a tenant gets as many jobs as
-- there are marks in its share.
quotas AS MATERIALIZED (
    SELECT tenants.tenant_id, tenants.step, tenants.epochs, tenants.claim_orders, tenants.ids,
        shares.share, shares.reach,
        least(
            shares.room,
            CASE
                WHEN %(first_takes_all)s::boolean THEN %(limit)s::integer
                WHEN %(carry)s::integer > 0 AND tenants.tenant_id - 1 = %(after_tenant)s::bigint THEN %(carry)s::integer
                ELSE floor(shares.reach + %(offset)s::float8) - floor(shares.reach - shares.share + %(offset)s::float8)
            END
        )::integer AS quota
    FROM shares
    JOIN tenants ON tenants.step = shares.step
    ORDER BY tenants.step
),
-- 3. Which jobs. Rows are locked while they are picked. If they were locked later, concurrent claimers would choose
-- the same ones, and all but one come back empty. From each of its epochs a tenant's jobs are taken
-- up to where those of the next are more urgent.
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
                AND job.queue_name = %(queue)s::text
                AND job.tenant_id = quotas.tenant_id
                AND job.status = 'pending'
                AND (job.claim_order, job.id) >= (quotas.claim_orders[n], quotas.ids[n])
                AND job.claim_order <= coalesce(
                    CASE WHEN NOT %(first_takes_all)s::boolean THEN quotas.claim_orders[n + 1] END,
                    9223372036854775807
                )
                AND (job.expires_at IS NULL OR job.expires_at > (SELECT now FROM clock) OR job.started_at IS NOT NULL)
            ORDER BY job.claim_order, job.id
            LIMIT quotas.quota
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS urgent
        LIMIT quotas.quota
    ) AS job
    WHERE quotas.quota > 0
    LIMIT %(limit)s::integer
),
-- The tenant that filled the claim, if any did. What it gets no more is carried over to the next. Where
-- all tenants were walked, the next claim shares anew, and has to see them in the same order.
last AS (
    SELECT quotas.tenant_id, quotas.reach, quotas.share,
        CASE WHEN %(first_takes_all)s::boolean THEN 0 ELSE quotas.quota - taken.jobs END AS carry
    FROM (
        SELECT step, count(*) AS jobs, sum(count(*)) OVER () AS total
        FROM picked
        GROUP BY step
        ORDER BY step DESC
        LIMIT 1
    ) AS taken
    JOIN quotas ON quotas.step = taken.step
    WHERE taken.total = %(limit)s::integer
        AND (%(first_takes_all)s::boolean OR (SELECT is_truncated FROM totals))
),
-- 4. Start them. By place (ctid), which the planner can do in one way only: joined with what was picked,
-- it hashes the whole table where it expects many. `locked_at` is a second check that nobody has claimed
-- them; with `status` instead, the planner reads the whole claim index where it expects few.
claimed AS (
    UPDATE jobs_active AS job
    SET status = 'running',
        epoch = (SELECT newest FROM running_epochs),
        attempt = job.attempt + 1,
        claims = job.claims + 1,
        locked_by = %(worker_id)s::text,
        locked_at = (SELECT now FROM clock),
        started_at = coalesce(job.started_at, (SELECT now FROM clock)),
        lease_expires = (SELECT now FROM clock) + %(lease)s::interval,
        fence_token = nextval('jobs_fence') << 16 | floor(random() * 65536)::bigint,
        -- Changes nothing. Unless a column is written of which claim_order is generated, PostgreSQL 18
        -- parses that expression anew for each row, which is a sixth of the cost of a claim.
        priority = job.priority
    WHERE job.ctid = ANY (ARRAY(SELECT ctid FROM picked))
        AND job.locked_at IS NULL
    RETURNING job.id, job.job_name, job.tenant_id, job.queue_name, job.priority, job.claim_order,
        job.fence_token, job.attempt, job.max_attempts, job.claims, job.payload::text AS payload,
        job.payload_version, job.losses, job.group_key,
        -- The circuit breaker that keeps it from beginning; null for a probe. Read once for the whole claim.
        (
            SELECT jsonb_object_agg(held.job_name, 'breaker ' || breakers.name)
            FROM breakers
            CROSS JOIN LATERAL unnest(breakers.job_names) AS held (job_name)
            WHERE breakers.state <> 'closed'
                AND breakers.keyed_by IS NULL
        ) ->> CASE WHEN NOT job.is_probe THEN job.job_name END AS refused_by,
        -- Tasks alone need these times, and have a meta. Columns of their own would slow down all jobs.
        CASE
            WHEN job.meta IS NOT NULL
            THEN job.meta || jsonb_build_object('enqueued_at', job.created_at, 'began_at', job.locked_at)
        END::text AS meta,
        -- In whole numbers, which are cheap: claim_order is made of when it was due.
        greatest(
            0,
            (SELECT milliseconds FROM clock) - job.claim_order - job.priority * job.priority_worth
        ) AS waited_ms
)
SELECT claimed.id, claimed.job_name, claimed.tenant_id, claimed.queue_name, claimed.priority,
    claimed.claim_order, claimed.fence_token, claimed.attempt, claimed.max_attempts, claimed.claims,
    claimed.payload, claimed.payload_version, claimed.meta, claimed.losses, claimed.group_key,
    claimed.refused_by, claimed.waited_ms, seen.last_tenant, seen.carry, seen.reach,
    seen.mean_weight, seen.sole_tenant, seen.is_truncated, seen.capped
FROM claimed
-- Joined ON false, which adds the one row about the walk, also when nothing was claimed.
FULL JOIN (
    SELECT coalesce(last.tenant_id, totals.last_tenant, %(after_tenant)s::bigint) AS last_tenant,
        coalesce(last.carry, 0) AS carry,
        coalesce(
            CASE WHEN last.carry > 0 THEN last.reach - last.share ELSE last.reach END,
            (SELECT max(reach) FROM quotas),
            0
        ) AS reach,
        totals.mean_weight, totals.sole_tenant, totals.is_truncated, totals.capped
    FROM totals
    LEFT JOIN last ON true
) AS seen ON false
