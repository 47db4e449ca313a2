-- claim_jobs_by_name: start an attempt on some tenants' most urgent pending jobs that have certain names.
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
