-- observe/list_holds: list the paused limits, and the pauses and caps of tenants and keys, with who set them and why.
--
-- waiting_gates    text[]    the gates of limits and keys that have blocked jobs
-- late_gates       text[]    those of them whose jobs are late
-- waiting_tenants  bigint[]  the tenants that have pending jobs
-- late_tenants     bigint[]  those of them that have pending jobs in a late queue
-- queues           text[]    the queues that have pending jobs
-- walked           int       besides the waiting gates, read this many overrides
-- counted          int       count each tenant's pending jobs up to this number
-- most             int       list this many of each kind, first those that have jobs
--
-- A cap is listed only if its tenant is in `late_tenants`, or its gate in `late_gates`.
--
-- Returns one row per hold; see StoredHold for the columns.
-- Index   pgjobs_limit_overrides_pkey, jobs_active_claim, admin_audit_log_subject
WITH overridden AS (
    SELECT found.gate
    FROM pgjobs_overridden_gates(@LIMIT_GATE, @end_of_gates(@LIMIT_GATE), %(walked)s::integer) AS found (gate)
    UNION
    SELECT found.gate
    FROM unnest(%(waiting_gates)s::text[]) AS asked (gate)
    CROSS JOIN LATERAL pgjobs_overridden_gates(asked.gate, asked.gate || chr(1), 1) AS found (gate)
),
-- For a paused key, report only the number that is 0. The other may be the customer's regular plan, which has
-- its own audit entry.
holds AS (
    (
        SELECT 'change limit' AS act,
            @gate_subject(overridden.gate) AS subject,
            NULL::bigint AS tenant_id,
            CASE WHEN rule.concurrency = 0 OR NOT rule.is_key_paused THEN rule.concurrency END AS concurrency,
            CASE WHEN rule.per_period = 0 OR NOT rule.is_key_paused THEN rule.per_period END AS per_period
        FROM overridden
        CROSS JOIN LATERAL @limit_rule(overridden.gate) AS rule
        WHERE rule.is_key_paused
            OR (overridden.gate = ANY (%(late_gates)s::text[]) AND @is_key_capped(rule))
        ORDER BY overridden.gate = ANY (%(waiting_gates)s::text[]) DESC, overridden.gate
        LIMIT %(most)s::integer
    )
    UNION ALL
    (
        SELECT 'change limit',
            limits.name,
            NULL,
            CASE WHEN limits.at_a_time_override = 0 THEN 0 END,
            CASE WHEN limits.per_period_override = 0 THEN 0 END
        FROM limits
        WHERE 0 IN (limits.at_a_time_override, limits.per_period_override)
        ORDER BY limits.name
        LIMIT %(most)s::integer
    )
    UNION ALL
    (
        SELECT 'change tenant',
            config.tenant_id::text,
            config.tenant_id,
            config.max_concurrent_jobs,
            NULL
        FROM tenant_config AS config
        WHERE (config.max_concurrent_jobs = 0
                OR (config.max_concurrent_jobs > 0 AND config.tenant_id = ANY (%(late_tenants)s::bigint[])))
            AND NOT EXISTS (SELECT FROM tenant_holds WHERE tenant_holds.tenant_id = config.tenant_id)
        ORDER BY config.tenant_id = ANY (%(waiting_tenants)s::bigint[]) DESC, config.tenant_id
        LIMIT %(most)s::integer
    )
)
SELECT holds.subject,
    holds.tenant_id,
    holds.concurrency,
    holds.per_period,
    backlog.pending,
    coalesce(entry.actor, '') AS actor,
    coalesce(entry.reason, '') AS reason,
    statement_timestamp() - entry.acted_at AS age
FROM holds
CROSS JOIN LATERAL (
    SELECT count(*)::integer AS pending
    FROM (
        SELECT
        FROM (
            @claimable_epochs()
        ) AS epochs
        CROSS JOIN unnest(%(queues)s::text[]) AS queue (name)
        -- The LIMIT keeps the planner from joining the whole table, so there is one index lookup per epoch and queue.
        CROSS JOIN LATERAL (
            SELECT
            FROM jobs_active AS job
            WHERE @is_pending_in(job, epochs.epoch, queue.name, holds.tenant_id)
            LIMIT %(counted)s::integer
        ) AS job
        WHERE holds.tenant_id = ANY (%(waiting_tenants)s::bigint[])
        LIMIT %(counted)s::integer
    ) AS bounded
) AS backlog
-- The latest audit entry that set one of these numbers says who did it and why.
LEFT JOIN LATERAL (
    SELECT log.actor, log.reason, log.acted_at
    FROM admin_audit_log AS log
    WHERE log.subject = holds.subject
        AND log.act IN (holds.act, CASE WHEN holds.tenant_id IS NOT NULL AND holds.concurrency = 0 THEN 'pause tenant' END)
        AND (
            log.act = 'pause tenant'
            OR holds.concurrency::text IN (
                log.details ->> 'concurrency', log.details ->> 'at_a_time_override', log.details ->> 'max_concurrent_jobs'
            )
            OR holds.per_period::text IN (log.details ->> 'per_period', log.details ->> 'per_period_override')
        )
    ORDER BY log.id DESC
    LIMIT 1
) AS entry ON true
