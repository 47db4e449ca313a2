-- claim/list_next_jobs: find the first pending job of each job name, for some tenants of each of these queues.
--
-- queues          text[]
-- after_tenants   bigint[]  for each queue, the tenant after which its walk starts
-- walked          int       the maximum number of tenants to scan in each queue and epoch
-- default_weight  int       of a tenant without a row in tenant_config
--
-- Returns `queue`, `tenant_id`, `job_name`, `claim_order` and `priority` of each such job, and its tenant's `weight`
-- and `room` under its cap (null without a cap). Nothing is locked, so the claim checks the cap again.
-- Index   jobs_active_claim, jobs_active_names, jobs_active_running
SELECT DISTINCT ON (asked.queue, front.tenant_id, named.job_name)
    asked.queue,
    front.tenant_id,
    named.job_name,
    first.claim_order,
    first.priority,
    @tenant_weight(config) AS weight,
    config.room
FROM unnest(%(queues)s::text[], %(after_tenants)s::bigint[]) AS asked (queue, after_tenant)
-- The arrays keep the estimated cost low enough that the plan isn't compiled.
CROSS JOIN LATERAL unnest(ARRAY(
    SELECT (tenant_id, epoch, claim_order) FROM tenants_with_jobs(asked.queue, asked.after_tenant, %(walked)s::integer)
)) AS front (tenant_id bigint, epoch bigint, claim_order bigint)
LEFT JOIN LATERAL (
    SELECT quota_weight,
        priority_boost,
        CASE WHEN max_concurrent_jobs IS NOT NULL THEN max_concurrent_jobs - (
            SELECT count(*) FROM jobs_active AS job WHERE @is_running(job) AND job.tenant_id = front.tenant_id
        ) END AS room
    FROM tenant_config
    WHERE tenant_config.tenant_id = front.tenant_id
    LIMIT 1
) AS config ON true
-- Loose index scan over the job names. It runs backward, because a name's dead index entries are at its start.
CROSS JOIN LATERAL unnest(ARRAY(
    WITH RECURSIVE names AS (
        (
            SELECT job.job_name
            FROM jobs_active AS job
            WHERE @is_pending_by_name(job, front, asked.queue)
            ORDER BY job.job_name DESC
            LIMIT 1
        )
        UNION ALL
        SELECT next.job_name
        FROM names
        CROSS JOIN LATERAL (
            SELECT job.job_name
            FROM jobs_active AS job
            WHERE @is_pending_by_name(job, front, asked.queue)
                AND job.job_name < names.job_name
            ORDER BY job.job_name DESC
            LIMIT 1
        ) AS next
    )
    SELECT names.job_name FROM names
)) AS named (job_name)
CROSS JOIN LATERAL (
    SELECT job.claim_order, job.priority
    FROM jobs_active AS job
    WHERE @is_pending_by_name(job, front, asked.queue)
        AND job.job_name = named.job_name
        AND NOT @has_expired(job, statement_timestamp())
    ORDER BY job.claim_order, job.id
    LIMIT 1
) AS first
ORDER BY asked.queue, front.tenant_id, named.job_name, first.claim_order


-- claim/claim_jobs_by_name: start an attempt on some tenants' most urgent pending jobs that have certain names.
--
-- queue      text
-- picks      jsonb     an array with one object per tenant: `tenant_id`, `names`, the most `jobs` to claim, and
--                      their lowest `priority` or null
-- worker_id  text
-- lease      interval
--
-- The parts shared with claim_jobs are explained there.
--
-- Returns a row for each claimed job, unordered.
-- Locks   up to `jobs` rows of jobs_active for each name and epoch, SKIP LOCKED, and the advisory locks of capped
--         tenants if they are free; until commit.
-- Index   jobs_active_claim, jobs_active_names
WITH clock AS MATERIALIZED (
    @claim_clock(clock_timestamp())
),
-- The arrays keep the estimated cost low enough that the plan isn't compiled.
quotas AS MATERIALIZED (
    SELECT pick.tenant_id, pick.names, pick.priority, least(pick.jobs, (@tenant_room(pick.tenant_id))) AS jobs
    FROM unnest(ARRAY(SELECT jsonb_array_elements(%(picks)s::jsonb))) AS given (pick)
    CROSS JOIN LATERAL jsonb_to_record(given.pick) AS pick (tenant_id bigint, names text[], jobs integer, priority integer)
),
picked AS MATERIALIZED (
    SELECT merged.ctid
    FROM quotas
    CROSS JOIN LATERAL unnest(ARRAY(
        SELECT urgent.ctid
        FROM tenants_with_jobs(%(queue)s::text, quotas.tenant_id - 1, 1) AS front
        CROSS JOIN unnest(quotas.names) AS named (job_name)
        CROSS JOIN LATERAL (
            SELECT job.ctid, job.claim_order, job.id, job.priority
            FROM jobs_active AS job
            WHERE @is_pending_by_name(job, front, %(queue)s::text)
                AND job.job_name = named.job_name
                AND NOT @has_expired(job, (SELECT now FROM clock))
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
    @mark_running((SELECT last_value FROM jobs_running_epoch))
)
SELECT @claimed_columns()
FROM claimed
