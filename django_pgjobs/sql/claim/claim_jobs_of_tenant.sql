-- claim_jobs_of_tenant: start an attempt on up to `limit` pending jobs of one tenant in one queue.
--
-- queue      text
-- tenant_id  bigint    the only tenant that had work in the previous claim. If another is now the only one,
--                      that one is served instead
-- worker_id  text
-- limit      int       at least 1
-- lease      interval
-- now        timestamptz  null for the server's clock; only tests pass a value
--
-- The single-tenant fast path of claim_jobs, without the shares. The shared parts are explained there.
--
-- Returns a row for each claimed job, unordered, plus one with a null id that has `served` (the tenant),
-- `is_alone` (no other tenant has pending jobs in the queue), `is_capped` (the tenant has a cap), `is_drained`
-- (the claim is not full, and left no pending job in the queue) and, only if so, `next_due` as in poll_queues.
-- `refused_by` and `meta` are as in claim_jobs.
-- Locks   the picked jobs_active rows, SKIP LOCKED, and the tenant's advisory lock if it has a cap and
--         the lock is free; until commit.
-- Index   jobs_active_claim, jobs_active_waiting

-- Scan two tenants, starting at this one, to find its first jobs and whether another tenant has work.
-- Jobs are taken from each epoch up to `last`, where those in the next epoch become more urgent.
WITH fronts AS MATERIALIZED (
    SELECT epoch, tenant_id, claim_order, job_id,
        lead(claim_order, 1, 9223372036854775807) OVER (PARTITION BY tenant_id ORDER BY claim_order, job_id) AS last
    FROM tenants_with_jobs(%(queue)s::text, %(tenant_id)s::bigint - 1, 2)
),
served AS MATERIALIZED (
    SELECT CASE WHEN min(tenant_id) = max(tenant_id) THEN min(tenant_id) ELSE %(tenant_id)s::bigint END AS tenant_id,
        min(tenant_id) IS NOT DISTINCT FROM max(tenant_id) AS is_alone
    FROM fronts
),
clock AS MATERIALIZED (
    @claim_clock(coalesce(%(now)s::timestamptz, clock_timestamp()))
),
cap AS MATERIALIZED (
    @tenant_room((SELECT served.tenant_id FROM served))
),
picked AS MATERIALIZED (
    SELECT urgent.ctid
    FROM fronts
    CROSS JOIN LATERAL (
        SELECT job.ctid
        FROM jobs_active AS job
        WHERE @is_pending_in(job, fronts.epoch, %(queue)s::text, fronts.tenant_id)
            AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            AND job.claim_order <= fronts.last
            AND NOT @has_expired(job, (SELECT now FROM clock))
        ORDER BY job.claim_order, job.id
        LIMIT %(limit)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS urgent
    WHERE fronts.tenant_id = (SELECT served.tenant_id FROM served)
    LIMIT least(%(limit)s::integer, (SELECT room FROM cap))
),
-- A short claim proves nothing: it skips locked rows, and stops at a cap or at `last`. So look for one more
-- pending job than were picked. The snapshot still shows those as pending.
remainder AS MATERIALIZED (
    SELECT taken.jobs < %(limit)s::integer AND NOT EXISTS (
        SELECT FROM fronts
        CROSS JOIN LATERAL (
            SELECT FROM jobs_active AS job
            WHERE @is_pending_in(job, fronts.epoch, %(queue)s::text, fronts.tenant_id)
                AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            ORDER BY job.claim_order, job.id
            LIMIT %(limit)s::integer
        ) AS pending
        OFFSET taken.jobs
    ) AS is_drained
    FROM (SELECT count(*) AS jobs FROM picked) AS taken
),
claimed AS (
    @mark_running((SELECT last_value FROM jobs_running_epoch))
)
SELECT @claimed_columns(), seen.served, seen.is_alone, seen.is_capped, seen.is_drained, seen.next_due
FROM claimed
FULL JOIN (
    SELECT served.tenant_id AS served,
        served.is_alone,
        EXISTS (SELECT FROM cap) AS is_capped,
        remainder.is_drained,
        CASE WHEN remainder.is_drained THEN @first_due_time() - clock_timestamp() END AS next_due
    FROM served, remainder
) AS seen ON false
