-- list_exhausted_limits: list the limits that are exhausted, or were in the last minute.
--
-- walked  int  examine this many reports
--
-- Returns one row per limit, for the key with the longest streak; see ExhaustedLimit for the columns.
-- Index   limit_uses_pkey
SELECT DISTINCT ON (name) split_part(@gate_subject(report.gate), '/', 1) AS name,
    report.cost * interval '1 ms' - greatest(report.used_at - statement_timestamp(), interval '0') AS age
FROM (
    SELECT limit_uses.gate, limit_uses.used_at, limit_uses.cost, limit_uses.expires_at
    FROM limit_uses
    WHERE limit_uses.gate > @EXHAUSTED_GATE
        AND limit_uses.gate < @end_of_gates(@EXHAUSTED_GATE)
    ORDER BY limit_uses.gate
    LIMIT %(walked)s::integer
) AS report
WHERE report.expires_at > statement_timestamp()
ORDER BY name, age DESC
