-- reserve_limits: prevent starvation of jobs with several limits, by reserving permits while they wait.
--
-- ids        bigint[]  jobs that take_permits has just rejected, most urgent first, once for each limit
-- gates      text[]    all arrays have the same length
-- costs      int[]
-- waits_for  text[]    the limit that rejected the job: the first, by name, without capacity
--
-- A job is blocked at one limit at a time, and later jobs use up its other limits meanwhile. Once it has
-- been sent from one limit to another twice, it reserves the limits whose names sort before the one that
-- it waits for. This order prevents two jobs from waiting for each other.
--
-- A reserved permit sits idle, so only one job per line gets a reservation. It expires after twice the
-- time that the job has been passed over: at least a second and at most ten minutes. A reservation can
-- only reduce a limit's capacity, so this needs no lock.
--
-- Returns nothing.
-- Locks   the jobs' rows of pgjobs_reservations, until commit.
-- Index   jobs_active_pkey
WITH asked AS MATERIALIZED (
    SELECT given.id,
        given.waits_for,
        min(given.position) AS position,
        jsonb_object_agg(given.gate, given.cost) FILTER (WHERE given.gate < given.waits_for) AS costs
    FROM unnest(
        %(ids)s::bigint[],
        %(gates)s::text[],
        %(costs)s::integer[],
        %(waits_for)s::text[]
    ) WITH ORDINALITY AS given (id, gate, cost, waits_for, position)
    -- Most jobs are rejected only once, and need no row.
    WHERE (SELECT jobs_active.held_cost FROM jobs_active WHERE jobs_active.id = given.id) IS NOT NULL
    GROUP BY given.id, given.waits_for
),
judged AS MATERIALIZED (
    SELECT asked.id,
        asked.waits_for,
        asked.position,
        asked.costs,
        coalesce(known.since, statement_timestamp()) AS since,
        coalesce(known.is_starving OR known.waits_for <> asked.waits_for, false) AS is_starving,
        statement_timestamp()
            + least(greatest(2 * (statement_timestamp() - known.since), interval '1 s'), interval '10 min') AS expires_at
    FROM asked
    LEFT JOIN pgjobs_reservations AS known ON known.job_id = asked.id
),
chosen AS MATERIALIZED (
    SELECT DISTINCT ON (judged.waits_for) judged.id,
        judged.costs,
        judged.expires_at
    FROM judged
    CROSS JOIN LATERAL @usable_room(judged.waits_for, statement_timestamp()) AS room
    WHERE judged.is_starving
        AND judged.costs IS NOT NULL
        -- Not if the rate limit stays exhausted for longer than the reservation would last.
        AND (room.uses > 0 OR room.opens_at < judged.expires_at OR room.uses IS NULL)
        AND NOT EXISTS (
            SELECT FROM pgjobs_reserved(statement_timestamp()) AS other
            WHERE other.waits_for = judged.waits_for
                AND other.job_id <> ALL (%(ids)s::bigint[])
        )
    ORDER BY judged.waits_for, judged.position
)
INSERT INTO pgjobs_reservations (job_id, waits_for, since, is_starving, costs, expires_at)
SELECT judged.id,
    judged.waits_for,
    judged.since,
    judged.is_starving,
    chosen.costs,
    chosen.expires_at
FROM judged
LEFT JOIN chosen ON chosen.id = judged.id
ON CONFLICT (job_id) DO UPDATE
SET waits_for = excluded.waits_for,
    is_starving = excluded.is_starving,
    costs = excluded.costs,
    expires_at = excluded.expires_at
