-- exhaust_limits: close the limits that running attempts have reported as exhausted.
--
-- ids           bigint[]
-- fence_tokens  bigint[]    all arrays have the same length
-- gates         text[]      'limit NAME' or 'limit NAME/KEY'
-- durations     interval[]
-- worker_id     text
--
-- A report is a row of limit_uses under a gate of its own, so it is pruned and erased like a use:
--     used_at     when the limit opens again
--     total       the fencing token, which keeps the rows distinct
--     cost        the length of the streak at that time, in milliseconds
--     expires_at  a minute later, so that the next report can continue the streak
--
-- Rows are only added, and the latest time applies, so no report can shorten another or wait for it.
-- A streak continues if the limit was open for no longer than the new report lasts, or for five seconds.
--
-- Returns nothing.
-- Locks   only the new rows.
-- Index   jobs_active_pkey, limit_uses_pkey
INSERT INTO limit_uses (gate, used_at, total, cost, expires_at)
SELECT @exhaustion_gate(given.gate),
    ends.at,
    given.fence_token,
    coalesce(previous.cost, 0) + 1000 * extract(epoch FROM ends.at - coalesce(previous.used_at, statement_timestamp())),
    ends.at + interval '1 min'
FROM unnest(
    %(ids)s::bigint[],
    %(fence_tokens)s::bigint[],
    %(gates)s::text[],
    %(durations)s::interval[]
) AS given (id, fence_token, gate, duration)
CROSS JOIN LATERAL @find_owned(given, %(worker_id)s::text) AS job
CROSS JOIN LATERAL (SELECT statement_timestamp() + given.duration AS at) AS ends
LEFT JOIN LATERAL (
    SELECT report.used_at, report.cost
    FROM limit_uses AS report
    WHERE report.gate = @exhaustion_gate(given.gate)
        AND report.used_at >= statement_timestamp() - greatest(given.duration, interval '5 s')
        AND report.expires_at > statement_timestamp()
    ORDER BY report.used_at DESC
    LIMIT 1
) AS previous ON true
WHERE previous.used_at IS NULL OR previous.used_at < ends.at
