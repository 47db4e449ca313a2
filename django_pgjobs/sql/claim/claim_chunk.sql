-- claim_chunk: claim up to `limit` more pending jobs that can share a handler call with a claimed job.
--
-- queue      text
-- tenant_id  bigint
-- job_name   text      of the job that was just claimed
-- meta       jsonb     that job's `data` and `language`, each null if absent; the others must match
-- worker_id  text
-- limit      int       at least 1
-- reach      int       how many of the tenant's jobs in the queue to scan, most urgent first
-- lease      interval
--
-- Suspects are skipped, because they run alone. A job can have `refused_by` even if the job it joins does
-- not, because that one may be a probe. The parts shared with claim_jobs are explained there.
--
-- Returns a row for each claimed job, unordered.
-- Locks   the picked jobs_active rows, SKIP LOCKED, and the tenant's advisory lock if it has a cap and
--         the lock is free; until commit.
-- Index   jobs_active_claim
WITH fronts AS MATERIALIZED (
    SELECT epoch, tenant_id, claim_order, job_id
    FROM tenants_with_jobs(%(queue)s::text, %(tenant_id)s::bigint - 1, 1)
    WHERE tenant_id = %(tenant_id)s::bigint
),
clock AS MATERIALIZED (
    @claim_clock(clock_timestamp())
),
cap AS MATERIALIZED (
    @tenant_room(%(tenant_id)s::bigint)
),
-- These rows are not locked, because most of them may have other job names.
near AS MATERIALIZED (
    SELECT urgent.ctid, urgent.claim_order, urgent.id, urgent.job_name, urgent.losses, urgent.meta
    FROM fronts
    CROSS JOIN LATERAL (
        SELECT job.ctid, job.claim_order, job.id, job.job_name, job.losses, job.meta
        FROM jobs_active AS job
        WHERE @is_pending_in(job, fronts.epoch, %(queue)s::text, fronts.tenant_id)
            AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            AND NOT @has_expired(job, (SELECT now FROM clock))
        ORDER BY job.claim_order, job.id
        LIMIT %(reach)s::integer
    ) AS urgent
),
-- Lock one row at a time, or they would come in page order. Recheck the status, which another session may
-- have changed, and compare it as text so that the planner does not read the whole claim index for it.
picked AS MATERIALIZED (
    SELECT locked.ctid
    FROM (
        SELECT near.ctid
        FROM near
        WHERE near.job_name = %(job_name)s::text
            AND NOT @is_suspect(near)
            AND jsonb_build_object('data', near.meta -> 'data', 'language', near.meta -> 'language') = %(meta)s::jsonb
        ORDER BY near.claim_order, near.id
    ) AS fitting
    CROSS JOIN LATERAL (
        SELECT job.ctid
        FROM jobs_active AS job
        WHERE job.ctid = fitting.ctid
            AND job.status::text = 'pending'
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS locked
    LIMIT least(%(limit)s::integer, (SELECT room FROM cap))
),
claimed AS (
    @mark_running((SELECT last_value FROM jobs_running_epoch))
)
SELECT @claimed_columns()
FROM claimed
