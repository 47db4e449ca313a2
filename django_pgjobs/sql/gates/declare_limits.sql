-- declare_limits: store the limits that are declared in code.
--
-- names       text[]      in ascending order, to prevent deadlocks
-- at_a_time   int[]       the concurrency of each; null if unlimited
-- per_period  int[]       the rate of each; null if unlimited
-- periods     interval[]  the period of each rate, or null
--
-- Operators' overrides are kept, and unchanged rows are not written. A locked row does not prevent
-- the other limits from being written.
--
-- Returns `name` of each limit that was not written, because another session has locked its row or has
-- just written it. The caller should retry.
-- Locks   limits rows until commit: waits for new ones, SKIP LOCKED for changed ones.
WITH given AS MATERIALIZED (
    SELECT named.name,
        named.at_a_time,
        named.per_period,
        coalesce(named.period, '1 minute') AS period
    FROM unnest(
        %(names)s::text[],
        %(at_a_time)s::integer[],
        %(per_period)s::integer[],
        %(periods)s::interval[]
    ) AS named (name, at_a_time, per_period, period)
),
-- Insert only the missing ones: even with DO NOTHING, a conflict waits for a session updating the row.
added AS (
    INSERT INTO limits (name, at_a_time, per_period, period)
    SELECT given.name,
        given.at_a_time,
        given.per_period,
        given.period
    FROM given
    WHERE given.name NOT IN (SELECT limits.name FROM limits)
    ORDER BY given.name
    ON CONFLICT (name) DO NOTHING
    RETURNING limits.name
),
locked AS MATERIALIZED (
    SELECT limits.name
    FROM limits
    JOIN given ON given.name = limits.name
    WHERE (limits.at_a_time, limits.per_period, limits.period)
        IS DISTINCT FROM (given.at_a_time, given.per_period, given.period)
    FOR NO KEY UPDATE OF limits SKIP LOCKED
),
changed AS (
    UPDATE limits
    SET at_a_time = given.at_a_time,
        per_period = given.per_period,
        period = given.period
    FROM given
    WHERE limits.name = given.name
        AND limits.name IN (SELECT locked.name FROM locked)
    RETURNING limits.name
)
SELECT given.name
FROM given
LEFT JOIN limits ON limits.name = given.name
WHERE (limits.at_a_time, limits.per_period, limits.period)
        IS DISTINCT FROM (given.at_a_time, given.per_period, given.period)
    AND given.name NOT IN (SELECT added.name FROM added UNION ALL SELECT changed.name FROM changed)
