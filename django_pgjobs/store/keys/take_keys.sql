-- keys/take_keys: take the keys that are free, for a period each.
--
-- tenant_ids        bigint[]
-- job_names         text[]      of the same length, as all that follow
-- idempotency_keys  text[]      no key of a tenant and name twice
-- periods           interval[]
-- released          bigint[]    jobs that no longer hold their key, even if its period isn't over
--
-- Reads before it writes, so finding a key taken needs no lock and never waits for another reader. Taking
-- a free key waits for an open transaction that has just taken it.
--
-- Returns `position` (from 1) of each key; `job_id` of its holder and, if that has finished, `taken_at`;
-- or nulls if the caller got it. A key is missing if another session took it meanwhile: try again.
-- `is_child` says whether the holder is unfinished and belongs to a workflow. For `may_be_outgoing`, see that fragment.
-- Locks   the rows of job_keys that it takes, in the order of their keys, until commit.
-- Index   job_keys_pkey, jobs_active_idempotency
WITH wanted AS MATERIALIZED (
    SELECT given.tenant_id,
        given.job_name,
        given.idempotency_key,
        given.period,
        given.position
    FROM unnest(
        %(tenant_ids)s::bigint[],
        %(job_names)s::text[],
        %(idempotency_keys)s::text[],
        %(periods)s::interval[]
    ) WITH ORDINALITY AS given (tenant_id, job_name, idempotency_key, period, position)
),
held AS MATERIALIZED (
    SELECT wanted.position,
        holder.job_id,
        holder.taken_at,
        holder.is_child
    FROM wanted
    CROSS JOIN LATERAL (
        SELECT unfinished.id AS job_id,
            NULL::timestamptz AS taken_at,
            (unfinished.meta ? 'workflows') IS TRUE AS is_child
        FROM @throttled_holder(wanted.tenant_id, wanted.job_name, wanted.idempotency_key) AS unfinished
        UNION ALL
        SELECT period.job_id,
            period.taken_at,
            false
        FROM @key_period(wanted.tenant_id, wanted.job_name, wanted.idempotency_key) AS period
        WHERE period.job_id <> ALL (%(released)s::bigint[])
        LIMIT 1
    ) AS holder
),
taken AS (
    INSERT INTO job_keys AS kept (@key_columns())
    SELECT wanted.tenant_id,
        wanted.job_name,
        wanted.idempotency_key,
        0,
        statement_timestamp(),
        statement_timestamp() + wanted.period
    FROM wanted
    WHERE wanted.position NOT IN (SELECT held.position FROM held)
    ORDER BY @key_lock_order(wanted)
    ON CONFLICT (tenant_id, job_name, idempotency_key) DO UPDATE
    SET taken_at = excluded.taken_at,
        expires_at = excluded.expires_at
    WHERE kept.expires_at <= statement_timestamp()
        OR kept.job_id = ANY (%(released)s::bigint[])
    RETURNING tenant_id,
        job_name,
        idempotency_key
)
SELECT held.position,
    held.job_id,
    held.taken_at,
    held.is_child,
    @may_be_outgoing(held.job_id) AS may_be_outgoing
FROM held
UNION ALL
SELECT wanted.position,
    NULL,
    NULL,
    false,
    false
FROM taken
JOIN wanted ON wanted.tenant_id = taken.tenant_id
    AND wanted.job_name = taken.job_name
    AND wanted.idempotency_key = taken.idempotency_key
