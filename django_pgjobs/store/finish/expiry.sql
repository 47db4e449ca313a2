-- claim/find_late_retries: find the claimed jobs that would start over after their expiry.
--
-- ids  bigint[]
--
-- Returns the `id` of each.
-- Index   jobs_active_pkey
SELECT wanted.id
FROM @few(%(ids)s::bigint[]) AS wanted (id)
WHERE (SELECT @is_late_retry(job, statement_timestamp()) FROM jobs_active AS job WHERE job.id = wanted.id)


-- finish/mark_retries: mark the waiting jobs whose retry must start by their expires_at.
--
-- ids  bigint[]  jobs whose attempt has just ended
--
-- A producer needs the mark to take the key of an expired retry, because its role may not read the tables that
-- is_late_retry reads.
--
-- Returns nothing.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active AS job
SET meta = coalesce(job.meta, '{}') || jsonb_build_object('expiring_claim', job.claims)
WHERE job.id = ANY (ARRAY(
    SELECT locked.id
    FROM @few(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL @try_lock_if(
        wanted.id, CASE WHEN jobs_active.status <> 'running' THEN @is_late_retry(jobs_active, 'infinity') END
    ) AS locked
))


-- maintain/expire_retries: cancel up to `limit` jobs whose retry has not started by their expires_at.
--
-- limit   int      from 1 to 1000
-- events  boolean  true to instead end the outbox events that are past their max_age, started or not, as dead
--
-- Returns `id` of each expired job.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_expiry
WITH expired AS MATERIALIZED (
    SELECT late.id
    FROM (
        SELECT job.id
        FROM jobs_active AS job
        WHERE job.status <> 'running'
            AND job.expires_at <= statement_timestamp()
            AND CASE WHEN %(events)s::boolean THEN @max_age(job) IS NOT NULL ELSE @is_late_retry(job, statement_timestamp()) END
        ORDER BY job.expires_at
        -- With only a parameter, a generic plan expects a tenth of all rows, which would trigger JIT.
        LIMIT 1000
        FOR UPDATE SKIP LOCKED
    ) AS late
    LIMIT %(limit)s::integer
),
@cancel_expired(
    clock_timestamp(),
    (SELECT latest.error_class FROM @last_ending(jobs_active) AS latest),
    concat(
        'Expired: not ', CASE WHEN %(events)s::boolean THEN 'delivered' ELSE 'retried' END, ' by ', jobs_active.expires_at, '.',
        (
            SELECT ' The last error was: ' || nullif(concat_ws(': ', latest.error_class, latest.error_message), '')
            FROM @last_ending(jobs_active) AS latest
        )
    )
)
