-- count_outcomes: add a worker's recent outcomes to the counts, and return the totals of all workers.
--
-- subjects   text[]    each a breaker, or a job with a retry budget
-- successes  int[]     all arrays have the same length
-- failures   int[]     a breaker's failures, or a job's upcoming retries
-- ages       interval[]  the time since the first of those failures
-- periods    interval[]
-- worker_id  text
--
-- Each call inserts its own rows, so that no worker waits for another.
--
-- Returns a row per subject: `subject`, and the `successes` and `failures` of all workers in its period.
WITH given AS MATERIALIZED (
    SELECT named.subject,
        named.successes,
        -- Workers report once a second. Failures from before the probes started, or before the breaker was
        -- closed, must not reopen it. The rest of that second's counts are dropped with them.
        CASE WHEN breakers.changed_at > statement_timestamp() - named.age THEN 0 ELSE named.failures END AS failures,
        named.period
    FROM unnest(
        %(subjects)s::text[],
        %(successes)s::integer[],
        %(failures)s::integer[],
        %(ages)s::interval[],
        %(periods)s::interval[]
    ) AS named (subject, successes, failures, age, period)
    LEFT JOIN breakers ON @BREAKER_GATE || breakers.name = named.subject
        AND (breakers.state = 'half_open' OR breakers.changed_by <> '')
),
written AS (
    INSERT INTO outcome_counts (subject, counted_at, worker_id, successes, failures)
    SELECT given.subject,
        clock_timestamp(),
        %(worker_id)s::text,
        given.successes,
        given.failures
    FROM given
    WHERE given.successes + given.failures > 0
)
SELECT given.subject,
    counted.successes + given.successes AS successes,
    counted.failures + given.failures AS failures
FROM given
CROSS JOIN LATERAL (
    SELECT coalesce(sum(outcome_counts.successes), 0)::integer AS successes,
        coalesce(sum(outcome_counts.failures), 0)::integer AS failures
    FROM outcome_counts
    WHERE outcome_counts.subject = given.subject
        AND outcome_counts.counted_at > clock_timestamp() - given.period
) AS counted
