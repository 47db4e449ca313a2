-- claim/claim_jobs: start an attempt on up to `limit` pending jobs of one queue, shared fairly between tenants.
--
-- queue           text      one queue; each queue is claimed by its own statement
-- worker_id       text      unique to each run of a worker process
-- limit           int       at least 1
-- walked          int       the maximum number of tenants to scan
-- lease           interval  how long the attempt counts as alive without a renewal
-- after_tenant    bigint    the walk starts after this tenant; any number for the first claim
-- carry           int       jobs that tenant after_tenant + 1 has left from its share of the last claim
-- mean_weight     float8    the average tenant weight that earlier claims saw
-- offset          float8    where the rounding of shares starts, in [0, 1). The shares are exact over
--                           time if successive offsets fill that interval evenly
-- default_weight  int       for a tenant with no row in tenant_config
-- slot_use        jsonb     the `pool` and `chunk` size of each job name that doesn't take one thread; null if all do
-- first_takes_all  boolean  true lets the first tenant take the whole claim, ignoring the weights
-- now             timestamptz  null for the server's clock; only tests pass a value
--
-- There are four steps, numbered below: find the tenants with pending jobs, divide `limit` among them,
-- lock each tenant's most urgent jobs, and mark those as running. The epoch is the first column of the
-- claim index. It advances periodically so that claims skip dead entries, and usually only one is in use.
-- The functions tenants_with_jobs (a loose index scan) and room_under_cap are in
-- schema/functions/. See docs/internals/claiming.md.
--
-- Returns a row for each claimed job, unordered, plus one with a null id that summarizes the walk:
-- `last_tenant` (the last that took part), `carry` (what it may still take), `reach` (the sum of the
-- shares up to where the next claim continues), `mean_weight` (of the tenants with room, or null),
-- `sole_tenant` (the only one with work, or null), `is_truncated` (there may be more tenants than were
-- walked) and `capped` (the tenants that have a cap).
-- `refused_by` names a pause or a circuit breaker that keeps the job from starting; the worker then blocks the job.
-- If a job has `meta`, `enqueued_at` and `began_at` are added to it.
-- Locks   the picked jobs_active rows, SKIP LOCKED, and the advisory locks of capped tenants if they are
--         free; until commit.
-- Index   jobs_active_claim, jobs_active_running (plans asserted in tests/sql/test_plans.py)

-- 1. Find the tenants with work, in walk order. Each has the epochs that its jobs are in and its first job in
-- each epoch, most urgent first. There are none while the queue is paused.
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
    @claim_clock(coalesce(%(now)s::timestamptz, clock_timestamp()))
),
-- Running jobs have their own index and epochs. They are counted across all epochs, and start in the newest.
running_epochs AS MATERIALIZED (
    SELECT newest.last_value AS newest,
        ARRAY(SELECT generate_series(oldest.last_value, newest.last_value)) AS all_of_them
    FROM jobs_running_epoch_low AS oldest,
        jobs_running_epoch AS newest
),
-- 2. Compute the shares, starting with their inputs. Caps are strict: room_under_cap locks the tenant and then
-- counts in a new snapshot, so it cannot miss a concurrent claim.
entitled AS MATERIALIZED (
    SELECT tenants.tenant_id,
        tenants.step,
        @tenant_weight(config)::float8 AS weight,
        -- Count the slots that the tenant uses. A chunk takes one. At most two statements claim a chunk, so the number
        -- of distinct claim times reveals the chunks that aren't full.
        held.singles + CASE
            WHEN held.full_chunks IS NULL THEN 0
            ELSE ceil(greatest(held.full_chunks, (SELECT count(DISTINCT at) / 2.0 FROM unnest(held.claimed_at) AS at)))::bigint
        END AS running,
        config.max_concurrent_jobs IS NOT NULL AS is_capped,
        CASE
            WHEN config.max_concurrent_jobs IS NULL THEN 2147483647
            ELSE room_under_cap(config.tenant_id)
        END AS room
    FROM tenants
    LEFT JOIN tenant_config AS config ON config.tenant_id = tenants.tenant_id
    -- Count the tenant's running jobs in the pool that its next job needs.
    CROSS JOIN LATERAL (
        SELECT count(*) FILTER (WHERE kind.chunk IS NULL) AS singles,
            round(sum(1 / kind.chunk::numeric), 6) AS full_chunks,
            array_agg(job.locked_at) FILTER (WHERE kind.chunk IS NOT NULL) AS claimed_at
        FROM jobs_active AS job
        CROSS JOIN LATERAL @slot_use_of(job) AS kind
        WHERE job.epoch = ANY ((SELECT all_of_them FROM running_epochs)::bigint[])
            AND job.tenant_id = tenants.tenant_id
            AND job.queue_name = %(queue)s::text
            AND job.locked_at IS NOT NULL
            AND kind.pool IS NOT DISTINCT FROM (
                SELECT wanted.pool
                FROM jobs_active AS next
                CROSS JOIN LATERAL @slot_use_of(next) AS wanted
                WHERE %(slot_use)s::jsonb IS NOT NULL
                    AND next.id = tenants.ids[1]
            )
    ) AS held
),
-- If all tenants were walked, they share `limit`. Otherwise use deficit round robin: a tenant of mean weight
-- gets one job per round, or limit / walked if that is more. That keeps shares fair between tenants that no
-- single claim sees together.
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
-- Max-min fairness: a tenant needs its weighted part of all jobs that will be running, minus those it has.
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
-- Divide the jobs in proportion to need, and lay the shares end to end on a line. `reach` is where a share ends.
shares AS (
    SELECT tenant_id,
        step,
        room,
        need * jobs / nullif(sum(need) OVER (), 0) AS share,
        sum(need) OVER (ORDER BY step) * jobs / nullif(sum(need) OVER (), 0) AS reach
    FROM needs
),
-- Systematic sampling: put marks on the line, one unit apart. A tenant gets one job for each mark in its share.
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
-- 3. Pick the jobs, locking them as they are picked. With a later lock, concurrent claimers would pick the same
-- jobs and all but one would come back empty. A tenant's jobs are taken from each epoch up to the point where
-- those in its next epoch are more urgent.
picked AS MATERIALIZED (
    SELECT job.ctid, quotas.step
    FROM quotas
    CROSS JOIN LATERAL (
        SELECT urgent.ctid
        FROM generate_subscripts(quotas.epochs, 1) AS n
        CROSS JOIN LATERAL (
            SELECT job.ctid
            FROM jobs_active AS job
            WHERE @is_pending_in(job, quotas.epochs[n], %(queue)s::text, quotas.tenant_id)
                AND (job.claim_order, job.id) >= (quotas.claim_orders[n], quotas.ids[n])
                AND job.claim_order <= coalesce(
                    CASE WHEN NOT %(first_takes_all)s::boolean THEN quotas.claim_orders[n + 1] END,
                    9223372036854775807
                )
                AND NOT @has_expired(job, (SELECT now FROM clock))
            ORDER BY job.claim_order, job.id
            LIMIT quotas.quota
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS urgent
        LIMIT quotas.quota
    ) AS job
    WHERE quotas.quota > 0
    LIMIT %(limit)s::integer
),
-- The tenant that filled the claim, if any. The rest of its share carries over to the next claim, unless all
-- tenants were walked: then the next claim recomputes the shares, and must see the tenants in the same order.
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
-- 4. Mark them as running.
claimed AS (
    @mark_running((SELECT newest FROM running_epochs))
)
SELECT @claimed_columns(), seen.last_tenant, seen.carry, seen.reach,
    seen.mean_weight, seen.sole_tenant, seen.is_truncated, seen.capped
FROM claimed
-- Joining ON false appends the summary row, even if nothing was claimed.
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
