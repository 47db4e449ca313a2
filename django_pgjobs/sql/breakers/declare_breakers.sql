-- declare_breakers: store the circuit breakers that are declared in code, with their jobs.
--
-- names           text[]      in ascending order, to prevent deadlocks
-- job_lists       jsonb[]     a list of job names each; one element per breaker, as in the next five arrays
-- failure_ratios  float8[]
-- minimums        int[]
-- periods         interval[]
-- cooldowns       interval[]
-- probes          int[]
-- known           text[]      every job that this process knows, with or without a breaker
--
-- A job belongs only to the breaker that was declared for it most recently. Jobs that this process does not
-- know keep their breaker. A breaker that loses its last job is deleted whatever its state, because nothing
-- could close it again. The maintenance process then unblocks its jobs.
--
-- An existing breaker keeps its state, and unchanged rows are not written.
--
-- Returns `name` of each breaker that was not written, because another session has locked its row or has
-- just changed it. The caller should retry.
-- Locks   breakers rows until commit: waits for new ones, SKIP LOCKED for changed ones.
WITH given AS MATERIALIZED (
    SELECT named.name,
        ARRAY(SELECT jsonb_array_elements_text(named.job_names)) AS job_names,
        @breaker_options(named)
    FROM unnest(
        %(names)s::text[],
        %(job_lists)s::jsonb[],
        %(failure_ratios)s::float8[],
        %(minimums)s::integer[],
        %(periods)s::interval[],
        %(cooldowns)s::interval[],
        %(probes)s::integer[]
    ) AS named (name, job_names, failure_ratio, minimum, period, cooldown, probes)
),
wanted AS MATERIALIZED (
    SELECT breakers.name,
        breakers.job_names AS old_job_names,
        ARRAY(
            SELECT job.name
            FROM (
                SELECT unnest(breakers.job_names)
                EXCEPT
                SELECT unnest(%(known)s::text[])
                UNION
                SELECT unnest(given.job_names)
            ) AS job (name)
            ORDER BY job.name COLLATE "C"
        ) AS job_names,
        coalesce(given.failure_ratio, breakers.failure_ratio) AS failure_ratio,
        coalesce(given.minimum, breakers.minimum) AS minimum,
        coalesce(given.period, breakers.period) AS period,
        coalesce(given.cooldown, breakers.cooldown) AS cooldown,
        coalesce(given.probes, breakers.probes) AS probes
    FROM breakers
    LEFT JOIN given ON given.name = breakers.name
    WHERE breakers.keyed_by IS NULL
),
stale AS MATERIALIZED (
    SELECT wanted.name
    FROM wanted
    JOIN breakers ON breakers.name = wanted.name
    WHERE (breakers.job_names, @breaker_options(breakers))
        IS DISTINCT FROM (wanted.job_names, @breaker_options(wanted))
),
locked AS MATERIALIZED (
    SELECT wanted.name
    FROM breakers
    JOIN wanted ON wanted.name = breakers.name
    WHERE wanted.name IN (SELECT stale.name FROM stale)
        -- Rechecked against the locked row, which may be newer than the snapshot.
        AND breakers.job_names = wanted.old_job_names
    FOR UPDATE OF breakers SKIP LOCKED
),
-- Insert only the missing ones: see declare_limits.
added AS (
    INSERT INTO breakers (name, job_names, failure_ratio, minimum, period, cooldown, probes)
    SELECT given.name,
        given.job_names,
        @breaker_options(given)
    FROM given
    WHERE given.name NOT IN (SELECT wanted.name FROM wanted)
    ORDER BY given.name
    ON CONFLICT (name) DO NOTHING
    RETURNING breakers.name
),
changed AS (
    UPDATE breakers
    SET job_names = wanted.job_names,
        failure_ratio = wanted.failure_ratio,
        minimum = wanted.minimum,
        period = wanted.period,
        cooldown = wanted.cooldown,
        probes = wanted.probes
    FROM wanted
    WHERE breakers.name = wanted.name
        AND wanted.job_names <> '{}'
        AND breakers.name IN (SELECT locked.name FROM locked)
),
removed AS (
    DELETE FROM breakers
    USING wanted
    WHERE breakers.name = wanted.name
        AND wanted.job_names = '{}'
        AND breakers.name IN (SELECT locked.name FROM locked)
)
SELECT stale.name
FROM stale
WHERE stale.name NOT IN (SELECT locked.name FROM locked)
UNION ALL
SELECT given.name
FROM given
WHERE given.name NOT IN (SELECT wanted.name FROM wanted UNION ALL SELECT added.name FROM added)
