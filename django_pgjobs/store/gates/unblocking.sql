-- gates/unblock_limits: unblock as many jobs at the given limits as there is capacity for.
--
-- gates          text[]       'limit NAME' or 'limit NAME/KEY', without duplicates
-- after_tenants  bigint[]     for each gate, the tenant to start after if take_permits has recorded no turn
-- now            timestamptz  null for the server's clock; only tests pass a value
--
-- This is a hint: an unblocked job is claimed like any other, and its limits are checked again. So it
-- needs no lock, any process may run it at any time and any number of times, and it may fail midway.
-- It also commits asynchronously: the next check repeats whatever a server crash undoes.
--
-- Round robin: a loose index scan visits the tenants with blocked jobs, starting after the one served
-- last, and unblocks an equal number of jobs for each. A job that needs more permits than are free holds
-- back the jobs behind it, so that it does not starve.
--
-- Bulk mail gives its turns to its tenant's other mail in the line, unless that has a lower priority. Other
-- jobs keep their turns.
--
-- Returns for each limit `gate`, `queues` (of the unblocked jobs), `job_id` (one of them, or null),
-- `opens_in` (the time until a counted use or an exhaustion expires, or null) and `paused_tenant` (see UnblockedLimit).
-- Locks   jobs_active rows, and job_seats rows of finished attempts, SKIP LOCKED, until commit.
-- Index   jobs_active_lines, jobs_active_mail, limit_uses_pkey
WITH clock AS MATERIALIZED (
    SELECT coalesce(%(now)s::timestamptz, clock_timestamp()) AS now,
        set_config('synchronous_commit', 'off', true)
),
reserved AS MATERIALIZED (
    SELECT reservation.gate,
        sum(reservation.cost)::bigint AS cost
    FROM clock
    CROSS JOIN pgjobs_reserved(clock.now) AS reservation
    GROUP BY reservation.gate
),
rooms AS MATERIALIZED (
    SELECT named.gate,
        coalesce(latest.last_tenant, named.after_tenant) AS after_tenant,
        room.seats - coalesce(reserved.cost, 0) AS seats,
        room.uses - coalesce(reserved.cost, 0) AS uses,
        room.concurrency,
        room.per_period,
        room.uses < coalesce(room.seats, room.per_period) AS is_rate_lower,
        -- How many jobs to examine. Each may need more than one permit.
        least(room.seats, room.uses, 1000) AS reach,
        room.opens_at - least(room.opens_at, clock.now) AS opens_in
    FROM clock
    CROSS JOIN unnest(
        %(gates)s::text[],
        %(after_tenants)s::bigint[]
    ) AS named (gate, after_tenant)
    LEFT JOIN LATERAL @usable_room(named.gate, clock.now) AS room ON true
    LEFT JOIN LATERAL @latest_use(named.gate) AS latest ON true
    LEFT JOIN reserved ON reserved.gate = named.gate
),
tenants AS MATERIALIZED (
    SELECT rooms.gate,
        rooms.reach,
        walk.tenant_id,
        walk.step,
        count(*) OVER (PARTITION BY rooms.gate) AS tenants
    FROM rooms
    CROSS JOIN LATERAL (
        WITH RECURSIVE visited AS (
            SELECT rooms.after_tenant AS tenant_id,
                0 AS step,
                false AS is_below
            UNION ALL
            SELECT next.tenant_id,
                visited.step + 1,
                next.is_below
            FROM visited
            CROSS JOIN LATERAL (
                (
                    SELECT jobs_active.tenant_id,
                        visited.is_below
                    FROM jobs_active
                    WHERE jobs_active.held_by = rooms.gate
                        AND jobs_active.tenant_id > visited.tenant_id
                    ORDER BY jobs_active.tenant_id
                    LIMIT 1
                )
                UNION ALL
                (
                    SELECT jobs_active.tenant_id,
                        true
                    FROM jobs_active
                    WHERE jobs_active.held_by = rooms.gate
                        AND NOT visited.is_below
                    ORDER BY jobs_active.tenant_id
                    LIMIT 1
                )
                LIMIT 1
            ) AS next
            WHERE visited.step < rooms.reach
                AND (NOT next.is_below OR next.tenant_id <= rooms.after_tenant)
        )
        SELECT visited.tenant_id,
            visited.step
        FROM visited
        WHERE visited.step > 0
    ) AS walk
),
line AS MATERIALIZED (
    SELECT tenants.gate,
        tenants.step,
        tenants.tenant_id,
        job.id,
        job.job_name,
        job.priority,
        coalesce(job.held_cost, 1) AS cost,
        row_number() OVER (
            PARTITION BY tenants.gate, tenants.tenant_id
            ORDER BY job.claim_order, job.id
        ) AS position
    FROM tenants
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.job_name,
            jobs_active.priority,
            jobs_active.claim_order,
            jobs_active.held_cost
        FROM jobs_active
        WHERE jobs_active.held_by = tenants.gate
            AND jobs_active.tenant_id = tenants.tenant_id
        ORDER BY jobs_active.claim_order, jobs_active.id
        LIMIT ceil(tenants.reach::float8 / tenants.tenants)
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
next AS MATERIALIZED (
    SELECT line.gate,
        line.tenant_id,
        line.id,
        line.job_name,
        line.priority,
        line.position,
        (sum(taken.seats) OVER turns <= rooms.seats) IS NOT FALSE AS fits_concurrency,
        (sum(taken.uses) OVER turns <= rooms.uses) IS NOT FALSE AS fits_rate
    FROM line
    JOIN rooms ON rooms.gate = line.gate
    CROSS JOIN LATERAL @taken_by(line.cost, rooms) AS taken
    WINDOW turns AS (PARTITION BY line.gate ORDER BY line.position, line.step)
),
bulk_turns AS (
    SELECT next.gate,
        next.tenant_id,
        max(next.priority) AS priority,
        array_agg(next.id ORDER BY next.position DESC) AS ids
    FROM next
    WHERE next.fits_concurrency AND next.fits_rate
        AND next.job_name = @BULK_EMAIL_JOB
    GROUP BY next.gate, next.tenant_id
),
overtaking AS MATERIALIZED (
    SELECT bulk_turns.gate,
        email.id,
        bulk_turns.ids[row_number() OVER (PARTITION BY bulk_turns.gate, bulk_turns.tenant_id)] AS bulk_id
    FROM bulk_turns
    CROSS JOIN LATERAL (
        SELECT jobs_active.id, jobs_active.priority
        FROM jobs_active
        WHERE jobs_active.job_name = @EMAIL_JOB
            -- Without coalesce, the planner may use jobs_active_lines, where it would read the whole newsletter.
            AND coalesce(jobs_active.held_by, '') = bulk_turns.gate
            AND jobs_active.tenant_id = bulk_turns.tenant_id
            AND jobs_active.id NOT IN (SELECT next.id FROM next WHERE next.fits_concurrency AND next.fits_rate)
        ORDER BY jobs_active.claim_order, jobs_active.id
        LIMIT cardinality(bulk_turns.ids)
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS email
    WHERE email.priority >= bulk_turns.priority
),
waiting_for_rate AS MATERIALIZED (
    SELECT rooms.gate,
        rooms.concurrency,
        rooms.per_period,
        rooms.seats
    FROM rooms
    WHERE rooms.is_rate_lower
        OR rooms.gate IN (SELECT next.gate FROM next WHERE next.fits_concurrency AND NOT next.fits_rate)
),
-- Resumed workflows don't wait for the rate. The conditions on max_attempts and claims find them in jobs_active_held_by.
resumed AS MATERIALIZED (
    SELECT rooms.gate,
        job.id,
        sum(least(coalesce(job.held_cost, 1), coalesce(rooms.concurrency, rooms.per_period)))
            OVER (PARTITION BY rooms.gate ORDER BY job.id) <= coalesce(rooms.seats, rooms.per_period) AS fits
    FROM waiting_for_rate AS rooms
    CROSS JOIN (VALUES (false), (true)) AS kind (runs_once)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id, jobs_active.held_cost
        FROM jobs_active
        WHERE jobs_active.held_by = rooms.gate
            AND @runs_once(jobs_active) = kind.runs_once
            AND jobs_active.claims > 0
            -- Without coalesce, the planner expects no row and sorts all of them.
            AND coalesce(@is_prepaid(jobs_active), false)
        ORDER BY jobs_active.claims, jobs_active.id
        LIMIT least(greatest(coalesce(rooms.seats, rooms.per_period), 0), 1000)
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
chosen AS MATERIALIZED (
    SELECT next.gate, next.id
    FROM next
    WHERE next.fits_concurrency AND next.fits_rate
        AND next.id NOT IN (SELECT overtaking.bulk_id FROM overtaking)
    UNION
    SELECT overtaking.gate, overtaking.id FROM overtaking
    UNION
    SELECT resumed.gate, resumed.id FROM resumed WHERE resumed.fits
),
unblocked AS (
    UPDATE jobs_active
    SET @unblock(),
        -- A deliberate no-op: see mark_running.
        priority = jobs_active.priority
    FROM chosen
    -- Redundant, but without it the planner would scan the whole table to join many rows.
    WHERE jobs_active.id = ANY (ARRAY(SELECT chosen.id FROM chosen))
        AND jobs_active.id = chosen.id
        AND jobs_active.status = 'blocked'
    RETURNING chosen.gate,
        chosen.id,
        jobs_active.tenant_id,
        jobs_active.queue_name
),
gone AS MATERIALIZED (
    SELECT seat.ctid
    FROM rooms
    CROSS JOIN LATERAL (
        SELECT job_seats.ctid
        FROM job_seats
        WHERE job_seats.gate = rooms.gate
            AND @is_vacated(job_seats)
        FOR UPDATE SKIP LOCKED
    ) AS seat
),
swept AS (
    DELETE FROM job_seats
    WHERE job_seats.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
)
SELECT rooms.gate,
    ARRAY(SELECT unblocked.queue_name FROM unblocked WHERE unblocked.gate = rooms.gate) AS queues,
    (SELECT unblocked.id FROM unblocked WHERE unblocked.gate = rooms.gate LIMIT 1) AS job_id,
    CASE WHEN EXISTS (SELECT FROM tenants WHERE tenants.gate = rooms.gate) OR least(rooms.seats, rooms.uses) <= 0
        THEN rooms.opens_in
    END AS opens_in,
    (
        SELECT min(unblocked.tenant_id)
        FROM unblocked
        WHERE unblocked.gate = rooms.gate
            AND (
                @is_paused(unblocked.queue_name)
                OR (SELECT config.max_concurrent_jobs FROM tenant_config AS config WHERE config.tenant_id = unblocked.tenant_id) = 0
            )
            AND @next_in_line(rooms.gate, unblocked.tenant_id) <> unblocked.tenant_id
    ) AS paused_tenant
FROM rooms


-- gates/unblock_groups: unblock the next job of each given group, if it is waiting for its turn.
--
-- gates  text[]  'group TENANT/KEY'
--
-- Like unblock_limits, this is a hint. If the next job is not blocked, it is claimed in the normal way.
--
-- A job without a position (inserted by other means) is unblocked once no job with a position is next.
-- IS NOT DISTINCT FROM keeps the planner from scanning all of a group's blocked jobs to find one.
--
-- Returns `queue_name` of each job unblocked.
-- Locks   jobs_active rows, and job_places rows of finished jobs, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH hint AS MATERIALIZED (@commit_without_waiting()),
nexts AS MATERIALIZED (
    SELECT named.gate,
        next.job_id,
        next.place
    FROM hint
    CROSS JOIN unnest(%(gates)s::text[]) AS named (gate)
    LEFT JOIN LATERAL pgjobs_next_of_group(named.gate) AS next ON true
),
gone AS MATERIALIZED (
    SELECT place.ctid
    FROM nexts
    CROSS JOIN LATERAL (
        SELECT job_places.ctid
        FROM job_places
        WHERE job_places.gate = nexts.gate
            AND job_places.place < coalesce(nexts.place, 9223372036854775807)
            AND NOT @is_unfinished(job_places.job_id)
        LIMIT 1000
        FOR UPDATE SKIP LOCKED
    ) AS place
),
swept AS (
    DELETE FROM job_places
    WHERE job_places.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
),
unblocked AS MATERIALIZED (
    SELECT job.id
    FROM nexts
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = coalesce(
                nexts.job_id,
                (
                    SELECT waiting.id
                    FROM jobs_active AS waiting
                    WHERE waiting.held_by = nexts.gate
                    ORDER BY waiting.tenant_id, waiting.claim_order, waiting.id
                    LIMIT 1
                )
            )
            AND jobs_active.held_by IS NOT DISTINCT FROM nexts.gate
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
)
UPDATE jobs_active
SET @unblock(),
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
FROM unblocked
WHERE @has_id(jobs_active, unblocked.id)
    AND jobs_active.status = 'blocked'
RETURNING jobs_active.queue_name


-- gates/unblock_stalled: unblock jobs at the given limits, whether or not there is free capacity.
--
-- gates       text[]    'limit NAME' or 'limit NAME/KEY', without duplicates
-- tenant_ids  bigint[]  for each gate, the tenant to start with
-- limit       int       at least 1; the total for all gates
--
-- For limits whose unblocked jobs are not being claimed, and so would leave the line only one at a time.
-- Like unblock_limits, this is a hint: jobs that still have to wait are blocked again, in the same order.
--
-- Returns `queue_name` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_lines
WITH picked AS MATERIALIZED (
    SELECT job.id
    FROM unnest(
        %(gates)s::text[],
        %(tenant_ids)s::bigint[]
    ) AS named (gate, tenant_id)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.held_by = named.gate
            AND jobs_active.tenant_id >= named.tenant_id
        ORDER BY jobs_active.tenant_id, jobs_active.claim_order, jobs_active.id
        LIMIT %(limit)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
    LIMIT %(limit)s::integer
)
UPDATE jobs_active
SET @unblock(),
    held_cost = NULL,
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
WHERE jobs_active.id = ANY (ARRAY(SELECT picked.id FROM picked))
    AND jobs_active.status = 'blocked'
RETURNING jobs_active.queue_name


-- gates/find_unclaimed: find which of the given unblocked jobs are still pending.
--
-- ids  bigint[]
--
-- Returns `id` and `tenant_id` of each.
-- Index   jobs_active_pkey
SELECT job.id,
    job.tenant_id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.status
    FROM jobs_active
    WHERE jobs_active.id = wanted.id
    LIMIT 1
) AS job
WHERE job.status = 'pending'


-- gates/read_heads: read the first blocked job at each of the given gates.
--
-- gates  text[]
--
-- Returns `gate`, `tenant_id`, `job_name`, `payload` (JSON text) and `payload_version` of each.
-- Index   jobs_active_lines
SELECT named.gate,
    job.tenant_id,
    job.job_name,
    job.payload::text AS payload,
    job.payload_version
FROM unnest(%(gates)s::text[]) AS named (gate)
CROSS JOIN LATERAL (
    SELECT jobs_active.tenant_id,
        jobs_active.job_name,
        jobs_active.payload,
        jobs_active.payload_version
    FROM jobs_active
    WHERE jobs_active.held_by = named.gate
    ORDER BY jobs_active.tenant_id, jobs_active.claim_order, jobs_active.id
    LIMIT 1
) AS job


-- gates/may_unblock: check whether this role may finish jobs, which unblocking dependents can require.
--
-- Returns one boolean.
-- Locks   nothing.
SELECT has_table_privilege('jobs_active', 'DELETE') AS may_unblock


-- gates/list_blocked_gates: list the next gates that have blocked jobs, in order of name.
--
-- after  text  the last gate from the previous call; empty for the first call
-- limit  int   at least 1
--
-- A loose index scan: one probe per gate, however many jobs are blocked.
--
-- Returns `gate` of each.
-- Index   jobs_active_lines
WITH RECURSIVE lines AS (
    SELECT %(after)s::text COLLATE "C" AS gate,
        0 AS step
    UNION ALL
    SELECT next.held_by,
        lines.step + 1
    FROM lines
    CROSS JOIN LATERAL (
        SELECT jobs_active.held_by
        FROM jobs_active
        WHERE jobs_active.held_by > lines.gate
        ORDER BY jobs_active.held_by, jobs_active.tenant_id
        LIMIT 1
    ) AS next
    WHERE lines.step < %(limit)s::integer
)
SELECT lines.gate
FROM lines
WHERE lines.step > 0


-- gates/record_changes: record that gates may have opened, for the maintenance process to check.
--
-- gates  text[]
--
-- Returns nothing.
-- Locks   only the new rows.
INSERT INTO pgjobs_gate_changes (gate)
SELECT unnest(%(gates)s::text[])


-- gates/take_changes: delete up to `limit` records of gates that may have opened.
--
-- limit  int  at least 1
--
-- Returns `gate` of each; a gate may appear more than once.
-- Locks   pgjobs_gate_changes rows, SKIP LOCKED, until commit.
@prune(pgjobs_gate_changes, true)
RETURNING pgjobs_gate_changes.gate


-- gates/list_vacated_limits: find up to `limit` limits that have a permit of a finished attempt.
--
-- limit  int  at least 1
--
-- unblock_limits deletes such permits, so no process has checked these limits since the attempt finished.
--
-- Returns `gate` of each.
-- Index   jobs_active_pkey
SELECT DISTINCT job_seats.gate
FROM job_seats
WHERE @is_vacated(job_seats)
LIMIT %(limit)s::integer


-- gates/list_limit_values: read the effective values of each limit, to detect changes.
--
-- Returns `name` and `allows`, a string that is only meant for comparison.
SELECT limits.name,
    concat_ws(
        ' ',
        coalesce(limits.at_a_time_override, limits.at_a_time, -1),
        coalesce(limits.per_period_override, limits.per_period, -1),
        limits.period
    ) AS allows
FROM limits
