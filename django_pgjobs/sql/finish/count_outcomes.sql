-- count_outcomes: add a worker's recent outcomes to the counts, and return the sums of all workers.
--
-- subjects   text[]    a breaker or a job with a retry budget
-- successes  int[]     of the same length, as all that follow
-- failures   int[]     of a breaker; retries to come, of a job
-- ages       interval[]  since the first of those failures
-- periods    interval[]
-- worker_id  text
--
-- Each call inserts a row of its own, so that no worker waits for another.
--
-- Returns for each subject `subject`, and `successes` and `failures` of all workers in its period.
WITH given AS MATERIALIZED (
    SELECT named.subject,
        named.successes,
        -- Workers report once a second. What failed before the probes began, or before somebody closed the
        -- breaker, must not open it again. The rest of that second is dropped with it.
        CASE WHEN breakers.changed_at > statement_timestamp() - named.age THEN 0 ELSE named.failures END AS failures,
        named.period
    FROM unnest(
        %(subjects)s::text[],
        %(successes)s::integer[],
        %(failures)s::integer[],
        %(ages)s::interval[],
        %(periods)s::interval[]
    ) AS named (subject, successes, failures, age, period)
    LEFT JOIN breakers ON 'breaker ' || breakers.name = named.subject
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
