-- unblock_limits: unblock as many of the jobs that wait at some limits as there is room for.
--
-- gates          text[]       'limit NAME' or 'limit NAME/KEY', each once
-- after_tenants  bigint[]     of the same length: whose turn was last
-- now            timestamptz  null for the server's clock; only tests pass a value
--
-- A hint: a job that is unblocked is claimed like any other, and its limits are checked again. So
-- this needs no lock, may run at any time, any number of times, in any process, and may die in the
-- middle. It does not wait for the disk either: what a crash of the server undoes, the next look
-- does again.
--
-- Walks the distinct tenants in each line by index probes, beginning behind the one whose turn was
-- last, and unblocks the first jobs of each in equal numbers. A job that needs more than there is
-- room for keeps back those behind it, so that its turn comes.
--
-- Returns for each limit `gate`, `queues` (of the jobs unblocked), `job_id` (one of them, or null),
-- `last_tenant` (whose turn was last) and `opens_in` (until a use is over that still counts, or null).
-- Locks   jobs_active rows, SKIP LOCKED, and job_seats rows of attempts that are over, likewise,
--         until commit.
-- Index   jobs_active_lines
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
        named.after_tenant,
        coalesce(least(room.seats, room.uses) - coalesce(reserved.cost, 0), 9223372036854775807) AS size,
        -- How many jobs to look at. Each may need more than one.
        least(room.seats, room.uses, 1000) AS reach,
        coalesce(room.most, 2147483647) AS most,
        room.opens_at - least(room.opens_at, clock.now) AS opens_in
    FROM clock
    CROSS JOIN unnest(
        %(gates)s::text[],
        %(after_tenants)s::bigint[]
    ) AS named (gate, after_tenant)
    LEFT JOIN LATERAL room_of_limit(named.gate, clock.now) AS room ON true
    LEFT JOIN reserved ON reserved.gate = named.gate
),
tenants AS MATERIALIZED (
    SELECT rooms.gate,
        rooms.size,
        rooms.reach,
        rooms.most,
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
        tenants.size,
        tenants.tenant_id,
        tenants.step,
        job.id,
        least(coalesce(job.held_cost, 1), tenants.most) AS cost,
        row_number() OVER (
            PARTITION BY tenants.gate, tenants.tenant_id
            ORDER BY job.claim_order, job.id
        ) AS position
    FROM tenants
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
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
        line.id,
        line.tenant_id,
        line.size,
        sum(line.cost) OVER (PARTITION BY line.gate ORDER BY line.position, line.step) AS upto
    FROM line
),
unblocked AS (
    UPDATE jobs_active
    SET status = 'pending',
        epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
        held_by = NULL,
        -- Changes nothing: see claim_jobs.
        priority = jobs_active.priority
    FROM next
    -- For the planner, who would read the whole table to join many rows.
    WHERE jobs_active.id = ANY (ARRAY(SELECT next.id FROM next))
        AND jobs_active.id = next.id
        AND jobs_active.status = 'blocked'
        AND next.upto <= next.size
    RETURNING next.gate,
        next.id,
        jobs_active.queue_name
),
gone AS MATERIALIZED (
    SELECT seat.ctid
    FROM rooms
    CROSS JOIN LATERAL (
        SELECT job_seats.ctid
        FROM job_seats
        WHERE job_seats.gate = rooms.gate
            AND (
                SELECT jobs_active.fence_token
                FROM jobs_active
                WHERE jobs_active.id = job_seats.job_id
            ) IS DISTINCT FROM job_seats.fence_token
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
    coalesce(
        (
            SELECT next.tenant_id
            FROM next
            WHERE next.gate = rooms.gate
                AND next.upto <= next.size
            ORDER BY next.upto DESC
            LIMIT 1
        ),
        rooms.after_tenant
    ) AS last_tenant,
    CASE WHEN EXISTS (SELECT FROM tenants WHERE tenants.gate = rooms.gate) OR rooms.size <= 0
        THEN rooms.opens_in
    END AS opens_in
FROM rooms
