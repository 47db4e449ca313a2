-- list_outcomes: list the successes and failures of breakers in each minute of the last hour.
--
-- names  text[]  the breakers
--
-- Returns `name`, `successes` and `failures` for each breaker that had any: 60 numbers, the current minute last.
-- Index   outcome_counts_pkey
SELECT counted.name,
    array_agg(counted.successes ORDER BY counted.minute) AS successes,
    array_agg(counted.failures ORDER BY counted.minute) AS failures
FROM (
    SELECT breaker.name,
        axis.minute,
        coalesce(sum(ended.successes), 0)::integer AS successes,
        coalesce(sum(ended.failures), 0)::integer AS failures
    FROM unnest(%(names)s::text[]) AS breaker (name)
    CROSS JOIN generate_series(0, 59) AS axis (minute)
    LEFT JOIN LATERAL (
        SELECT outcome_counts.successes,
            outcome_counts.failures
        FROM outcome_counts
        WHERE outcome_counts.subject = @BREAKER_GATE || breaker.name
            AND outcome_counts.counted_at
                >= date_trunc('minute', statement_timestamp()) - (59 - axis.minute) * interval '1 minute'
            AND outcome_counts.counted_at
                < date_trunc('minute', statement_timestamp()) - (58 - axis.minute) * interval '1 minute'
    ) AS ended ON true
    GROUP BY breaker.name,
        axis.minute
) AS counted
GROUP BY counted.name
HAVING sum(counted.successes + counted.failures) > 0
