-- gates/take_permits: admit as many newly claimed jobs as their limits have capacity for.
--
-- ids           bigint[]     most urgent first; a job appears once for each of its limits
-- fence_tokens  bigint[]     all arrays have the same length
-- gates         text[]       'limit NAME' or 'limit NAME/KEY'
-- costs         int[]        the job's whole cost
-- now           timestamptz  null for the server's clock; only tests pass a value
--
-- Runs after lock_gates in the same transaction, which makes limits strict. A job gets all of its permits
-- or none. Capacity that other jobs have reserved is not available: see reserve_limits.
--
-- A job does not overtake earlier blocked jobs of its tenant, unless it has been blocked itself (held_cost
-- is set). Otherwise, a steady stream of new jobs would starve the oldest.
--
-- A resumed workflow needs only concurrency permits, so it passes a line that may be waiting for the rate.
--
-- A limit without a row admits nothing: it is declared, but could not be written yet.
--
-- Returns `id` of each job that may not start, with the `gate` and `cost` of a limit that lacks capacity
-- for it, and whether that limit `has_row`. A job whose lease is lost may not start either.
-- Locks   new rows, and the reservations of admitted jobs.
-- Index   jobs_active_pkey, jobs_active_lines, limit_uses_pkey
WITH clock AS MATERIALIZED (
    SELECT coalesce(%(now)s::timestamptz, clock_timestamp()) AS now
),
asked AS MATERIALIZED (
    SELECT given.id,
        given.fence_token,
        given.gate,
        given.cost,
        -- An email goes just ahead of bulk mail in the same claim, which would take back the turn that it gave up.
        least(
            given.position,
            CASE WHEN job.job_name = @EMAIL_JOB THEN
                min(given.position) FILTER (WHERE job.job_name = @BULK_EMAIL_JOB)
                    OVER (PARTITION BY given.gate, job.tenant_id, job.priority) - 0.5
            END
        ) AS turn,
        given.position,
        job.id IS NOT NULL AS is_owned,
        job.tenant_id,
        job.claim_order,
        job.held_cost,
        job.is_prepaid
    FROM unnest(
        %(ids)s::bigint[],
        %(fence_tokens)s::bigint[],
        %(gates)s::text[],
        %(costs)s::integer[]
    ) WITH ORDINALITY AS given (id, fence_token, gate, cost, position)
    LEFT JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.job_name,
            jobs_active.priority,
            jobs_active.tenant_id,
            jobs_active.claim_order,
            jobs_active.held_cost,
            @is_prepaid(jobs_active) AS is_prepaid
        FROM jobs_active
        WHERE jobs_active.id = given.id
            AND jobs_active.fence_token = given.fence_token
        LIMIT 1
    ) AS job ON true
),
reserved AS MATERIALIZED (
    SELECT reservation.job_id,
        reservation.gate,
        reservation.cost,
        reservation.job_id = ANY (%(ids)s::bigint[]) AS is_asking
    FROM clock
    CROSS JOIN pgjobs_reserved(clock.now) AS reservation
),
-- The first job in each line. Looked up once per line, not per job: each lookup reads a whole index page.
heads AS MATERIALIZED (
    SELECT line.gate, line.tenant_id, head.claim_order, head.id
    FROM (SELECT DISTINCT asked.gate, asked.tenant_id FROM asked WHERE asked.held_cost IS NULL) AS line
    CROSS JOIN LATERAL (
        SELECT jobs_active.claim_order, jobs_active.id
        FROM jobs_active
        WHERE jobs_active.held_by = line.gate
            AND jobs_active.tenant_id = line.tenant_id
        ORDER BY jobs_active.claim_order, jobs_active.id
        LIMIT 1
    ) AS head
),
rooms AS MATERIALIZED (
    SELECT named.gate,
        room.seats,
        room.uses,
        room.concurrency,
        room.per_period,
        room.period,
        coalesce(latest.total, 0) AS total,
        latest.last_tenant,
        (SELECT coalesce(sum(reserved.cost), 0) FROM reserved WHERE reserved.gate = named.gate AND NOT reserved.is_asking)
            AS reserved,
        greatest(latest.used_at, clock.now) AS now
    FROM clock
    CROSS JOIN (SELECT DISTINCT asked.gate FROM asked) AS named
    LEFT JOIN LATERAL @usable_room(named.gate, clock.now) AS room ON true
    LEFT JOIN LATERAL @latest_use(named.gate) AS latest ON true
),
judged AS MATERIALIZED (
    SELECT asked.id,
        asked.fence_token,
        asked.gate,
        asked.tenant_id,
        asked.cost,
        taken.seats,
        taken.uses,
        rooms.period IS NOT NULL AS has_row,
        asked.is_prepaid,
        asked.is_owned
            AND (heads.id IS NULL OR asked.is_prepaid AND rooms.uses IS NOT NULL)
            AND rooms.period IS NOT NULL
            AND (sum(taken.seats) OVER line <= rooms.seats - rooms.reserved) IS NOT FALSE
            AND (
                asked.is_prepaid
                OR sum(taken.uses) FILTER (WHERE NOT asked.is_prepaid) OVER line <= rooms.uses - rooms.reserved
            ) IS NOT FALSE AS is_open
    FROM asked
    JOIN rooms ON rooms.gate = asked.gate
    CROSS JOIN LATERAL @taken_by(asked.cost, rooms) AS taken
    LEFT JOIN heads ON heads.gate = asked.gate
        AND heads.tenant_id = asked.tenant_id
        AND asked.held_cost IS NULL
        AND (heads.claim_order, heads.id) < (asked.claim_order, asked.id)
    WINDOW line AS (PARTITION BY asked.gate ORDER BY asked.id NOT IN (SELECT reserved.job_id FROM reserved), asked.turn, asked.position)
),
closed AS MATERIALIZED (
    SELECT DISTINCT ON (judged.id) judged.id,
        judged.gate,
        judged.cost,
        judged.has_row
    FROM judged
    WHERE NOT judged.is_open
    ORDER BY judged.id, judged.has_row, judged.gate
),
passed AS MATERIALIZED (
    SELECT judged.id,
        judged.fence_token,
        judged.gate,
        judged.tenant_id,
        judged.seats,
        judged.uses,
        judged.is_prepaid
    FROM judged
    WHERE judged.id NOT IN (SELECT closed.id FROM closed)
),
redeemed AS (@delete_for_jobs(pgjobs_reservations, ARRAY(SELECT passed.id FROM passed))),
seated AS (
    INSERT INTO job_seats (gate, fence_token, job_id, cost)
    SELECT passed.gate,
        passed.fence_token,
        passed.id,
        passed.seats
    FROM passed
    JOIN rooms ON rooms.gate = passed.gate
    WHERE rooms.seats IS NOT NULL
),
-- The last tenant that the free concurrency permits reach. There is no row if they reach all that wait.
horizons AS MATERIALIZED (
    WITH RECURSIVE walk AS (
        SELECT rooms.gate, rooms.last_tenant, rooms.seats, rooms.last_tenant AS tenant_id, 0 AS step
        FROM rooms
        WHERE @is_concurrency_lower(rooms)
            AND rooms.last_tenant IS NOT NULL
        UNION ALL
        SELECT walk.gate, walk.last_tenant, walk.seats, next.tenant_id, walk.step + 1
        FROM walk
        -- OFFSET keeps the planner from repeating the lookup for each mention.
        CROSS JOIN LATERAL (SELECT @next_in_line(walk.gate, walk.tenant_id) AS tenant_id OFFSET 0) AS next
        WHERE walk.step < least(walk.seats, 1000)
            AND (
                walk.step = 0
                OR @position_in_round(next.tenant_id, walk.last_tenant) > @position_in_round(walk.tenant_id, walk.last_tenant)
            )
    )
    SELECT walk.gate, walk.tenant_id
    FROM walk
    WHERE walk.step = walk.seats
),
turns AS MATERIALIZED (
    SELECT DISTINCT ON (passed.gate) passed.gate,
        passed.tenant_id AS last_tenant
    FROM passed
    JOIN rooms ON rooms.gate = passed.gate
    LEFT JOIN horizons ON horizons.gate = passed.gate
    -- A job that starts out of turn must not move the round. It was pending already, as under a tenant's cap,
    -- or it is a resumed workflow that has passed the line for the rate.
    WHERE (
            @position_in_round(passed.tenant_id, rooms.last_tenant) <= @position_in_round(horizons.tenant_id, rooms.last_tenant)
        ) IS NOT FALSE
        AND (NOT passed.is_prepaid OR @is_concurrency_lower(rooms) AND (passed.uses <= rooms.uses) IS NOT FALSE)
    GROUP BY passed.gate, passed.tenant_id, rooms.last_tenant
    -- Claims have their own order, so work out where the round robin of unblock_limits has stopped.
    ORDER BY passed.gate, count(*) DESC, @position_in_round(passed.tenant_id, rooms.last_tenant) DESC
),
used AS (
    INSERT INTO limit_uses (gate, used_at, total, cost, expires_at, last_tenant)
    SELECT rooms.gate,
        rooms.now,
        rooms.total + sum(passed.uses),
        sum(passed.uses),
        rooms.now + rooms.period,
        coalesce(turns.last_tenant, rooms.last_tenant)
    FROM passed
    JOIN rooms ON rooms.gate = passed.gate
    LEFT JOIN turns ON turns.gate = passed.gate
    WHERE rooms.uses IS NOT NULL
        AND NOT passed.is_prepaid
    GROUP BY rooms.gate, rooms.now, rooms.total, rooms.period, rooms.last_tenant, turns.last_tenant
    HAVING sum(passed.uses) > 0
    RETURNING limit_uses.gate
),
unrecorded AS MATERIALIZED (
    SELECT turns.gate, turns.last_tenant, rooms.total, rooms.now
    FROM turns
    JOIN rooms ON rooms.gate = turns.gate
    WHERE @is_concurrency_lower(rooms)
        AND turns.gate NOT IN (SELECT used.gate FROM used)
),
recorded AS (@record_turns(unrecorded))
SELECT closed.id,
    closed.gate,
    closed.cost,
    closed.has_row
FROM closed
