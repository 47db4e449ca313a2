-- gates/unblock_limits: unblock as many jobs at the given limits as there is capacity for.
--
-- gates          text[]       'limit NAME' or 'limit NAME/KEY', without duplicates
-- after_tenants  bigint[]     for each gate, the tenant to start after if take_permits has recorded no turn
-- site_share     float8       in a crowd, the share of the permits that the site (tenant 0) gets out of turn
-- crowd          int          more tenants than this are a crowd
-- now            timestamptz  null for the server's clock; only tests pass a value
--
-- This is a hint: an unblocked job is claimed like any other, and its limits are checked again. So any
-- process may run it at any time and any number of times, and it may fail midway. It also commits
-- asynchronously: the next check repeats whatever a server crash undoes.
--
-- Runs after lock_lines in the same transaction. Each unblocked job gets a ticket, so that the next run
-- doesn't hand out its permits again. docs/internals/gates.md states the rules of the line, by the numbers used here.
--
-- Returns one row for each limit; see UnblockedLimit for the columns.
-- Locks   jobs_active rows, and job_seats rows of finished attempts, SKIP LOCKED, and those jobs' tickets; until commit.
-- Index   jobs_active_lines, jobs_active_line_names, jobs_active_mail, limit_uses_pkey, pgjobs_tickets_gate
WITH clock AS MATERIALIZED (
    SELECT coalesce(%(now)s::timestamptz, clock_timestamp()) AS now,
        set_config('synchronous_commit', 'off', true)
),
reserved AS MATERIALIZED (
    SELECT reservation.gate,
        sum(reservation.cost)::bigint AS cost
    FROM clock
    CROSS JOIN LATERAL @reservations_at(clock.now) AS reservation
    GROUP BY reservation.gate
),
rooms AS MATERIALIZED (
    SELECT named.gate,
        line.last_tenant,
        line.is_saving,
        -- Rule 6: the site's share of the jobs that would fit, rounded at random.
        (
            SELECT floor(least(least(line.seats, line.uses) / greatest(own.cost, 1), 1000) * %(site_share)s::float8 + random())
            FROM @first_in_line(named.gate, 0) AS own
            WHERE %(site_share)s::float8 > 0 AND NOT line.is_saving
        ) AS site_quota,
        line.spare_seats,
        line.spare_uses,
        room.concurrency,
        room.per_period,
        room.period,
        room.uses < coalesce(room.seats, room.per_period) AS is_rate_lower,
        line.next_id IS NOT NULL AND least(room.seats, room.uses, 1) > 0 AS is_underused,
        -- How many jobs to examine. Each may need more than one permit.
        CASE WHEN line.next_id IS NOT NULL THEN least(line.seats, line.uses, 1000) ELSE 0 END AS reach,
        clock.now + @ticket_lifetime(room) AS expires_at,
        CASE
            WHEN line.next_id IS NOT NULL THEN least(room.opens_at, line.expires_at)
            WHEN least(line.seats, line.uses) <= 0 THEN room.opens_at
        END - clock.now AS opens_in
    FROM clock
    CROSS JOIN unnest(
        %(gates)s::text[],
        %(after_tenants)s::bigint[]
    ) AS named (gate, after_tenant)
    LEFT JOIN LATERAL @usable_room(named.gate, clock.now) AS room ON true
    LEFT JOIN reserved ON reserved.gate = named.gate
    CROSS JOIN LATERAL @line_state(named.gate, room, coalesce(reserved.cost, 0), named.after_tenant, clock.now) AS line
),
-- Rule 3: the jobs that were unblocked and haven't started. One whose ticket has expired is delayed: it waits for a worker
-- or for a wider limit, and so would its tenant's later jobs of the same name.
outstanding AS MATERIALIZED (
    SELECT rooms.gate,
        ticket.job_id,
        ticket.tenant_id,
        ticket.job_name,
        ticket.queue_name,
        ticket.claim_order,
        ticket.cost,
        ticket.held_by,
        ticket.expires_at <= clock.now AS is_delayed
    FROM clock
    JOIN rooms ON rooms.is_underused
    CROSS JOIN LATERAL @tickets_at(rooms.gate, '-infinity', clock.now) AS ticket
),
-- Rule 2: a loose index scan visits the tenants with blocked jobs, starting after the one served last. A tenant
-- with delayed jobs may take nothing, so it doesn't count toward the `reach`. The walk also detects a crowd.
walked AS MATERIALIZED (
    SELECT rooms.gate,
        rooms.reach,
        least(rooms.spare_seats, rooms.spare_uses) AS permits,
        walk.tenant_id,
        walk.step,
        walk.counted,
        walk.is_delayed,
        max(walk.counted) OVER line AS tenants,
        CASE WHEN max(walk.step) OVER line > %(crowd)s::integer THEN coalesce(rooms.site_quota, 0) ELSE 0 END AS site_quota
    FROM rooms
    CROSS JOIN LATERAL (
        WITH RECURSIVE visited AS (
            SELECT rooms.last_tenant AS tenant_id, 0 AS step, 0 AS counted, false AS is_delayed
            UNION ALL
            SELECT next.tenant_id, visited.step + 1, visited.counted + (NOT next.is_delayed)::integer, next.is_delayed
            FROM visited
            -- OFFSET keeps the planner from repeating the lookups for each mention.
            CROSS JOIN LATERAL (
                SELECT found.tenant_id, @has_delayed_jobs(rooms.gate, found.tenant_id) AS is_delayed
                FROM (SELECT @next_in_line(rooms.gate, visited.tenant_id) AS tenant_id OFFSET 0) AS found
                OFFSET 0
            ) AS next
            WHERE (visited.counted < rooms.reach OR rooms.site_quota > 0 AND visited.step <= %(crowd)s::integer)
                AND (
                    visited.step = 0
                    OR @position_in_round(next.tenant_id, rooms.last_tenant) > @position_in_round(visited.tenant_id, rooms.last_tenant)
                )
        )
        SELECT visited.tenant_id, visited.step, visited.counted, visited.is_delayed
        FROM visited
        WHERE visited.step > 0
    ) AS walk
    WHERE rooms.reach > 0
    WINDOW line AS (PARTITION BY rooms.gate)
),
-- Rules 2 and 6: each tenant gets an equal `quota`. In a crowd, the site gets its share instead, at step 0.
tenants AS MATERIALIZED (
    SELECT walked.gate, walked.reach, walked.permits, walked.tenant_id, walked.step, walked.is_delayed,
        ceil(walked.reach::float8 / greatest(1, walked.tenants)) AS quota
    FROM walked
    WHERE walked.counted <= walked.reach
        AND NOT (walked.site_quota > 0 AND walked.tenant_id = 0)
    UNION ALL
    SELECT walked.gate, walked.reach, walked.permits, 0, 0, @has_delayed_jobs(walked.gate, 0::bigint), walked.site_quota
    FROM walked
    WHERE walked.site_quota > 0 AND walked.step = 1
),
-- Rule 3: for a tenant with delayed jobs, read each job name separately, with another loose index scan. A name gets the
-- permits that its own delayed jobs don't use. So one name's backlog stays in this line, while the jobs with other
-- names are unblocked.
names AS MATERIALIZED (
    SELECT tenants.gate,
        tenants.step,
        tenants.tenant_id,
        head.job_name,
        least(tenants.quota, tenants.reach - ahead.jobs, tenants.permits - ahead.cost) AS quota
    FROM tenants
    -- The array keeps the estimated cost low enough that the plan isn't compiled.
    CROSS JOIN LATERAL unnest(ARRAY(
        WITH RECURSIVE heads AS (
            SELECT '' AS job_name, NULL AS queue_name, NULL::bigint AS claim_order, NULL::bigint AS id
            UNION ALL
            SELECT next.job_name, next.queue_name, next.claim_order, next.id
            FROM heads
            CROSS JOIN LATERAL (
                SELECT job.job_name, job.queue_name, job.claim_order, job.id
                FROM jobs_active AS job
                WHERE @is_in_line_by_name(job, tenants.gate, tenants.tenant_id)
                    AND job.job_name > heads.job_name
                ORDER BY job.job_name, job.claim_order, job.id
                LIMIT 1
            ) AS next
        )
        SELECT (heads.job_name, heads.queue_name, heads.claim_order, heads.id)
        FROM heads
        WHERE heads.id IS NOT NULL
    )) AS head (job_name text, queue_name text, claim_order bigint, id bigint)
    CROSS JOIN LATERAL (
        SELECT count(*) AS jobs, coalesce(sum(outstanding.cost), 0) AS cost
        FROM outstanding
        WHERE outstanding.is_delayed
            AND (outstanding.tenant_id, outstanding.gate, outstanding.job_name) = (tenants.tenant_id, tenants.gate, head.job_name)
            AND (outstanding.claim_order, outstanding.job_id) < (head.claim_order, head.id)
            AND (outstanding.held_by IS NOT NULL OR outstanding.queue_name = head.queue_name)
    ) AS ahead
    WHERE tenants.is_delayed
),
candidates AS MATERIALIZED (
    @lock_next_in_line(tenants, NOT tenants.is_delayed AND job.held_by = tenants.gate AND job.tenant_id = tenants.tenant_id)
    UNION ALL
    @lock_next_in_line(names, @is_in_line_by_name(job, names.gate, names.tenant_id) AND job.job_name = names.job_name)
),
-- Rule 4: a job that a pause or a circuit breaker would stop anyway takes no permits, so it leaves this
-- line whatever it costs.
line AS (
    SELECT candidates.gate,
        candidates.step,
        candidates.tenant_id,
        candidates.id,
        candidates.job_name,
        candidates.priority,
        taken.seats,
        taken.uses,
        rooms.spare_seats,
        rooms.spare_uses,
        rooms.is_saving,
        bool_or(@gives_way(candidates, rooms, clock.now)) OVER own IS TRUE AS gives_way,
        row_number() OVER own AS position,
        (sum(taken.seats) OVER own > rooms.spare_seats OR sum(taken.uses) OVER own > rooms.spare_uses) IS TRUE AS is_too_costly
    FROM candidates
    CROSS JOIN clock
    JOIN rooms ON rooms.gate = candidates.gate
    -- OFFSET keeps the planner from repeating the lookups for each mention.
    CROSS JOIN LATERAL (SELECT CASE WHEN @is_held_elsewhere(candidates) THEN 0 ELSE candidates.cost END AS cost OFFSET 0) AS asked
    CROSS JOIN LATERAL @taken_by(asked.cost, rooms) AS taken
    WINDOW own AS (PARTITION BY candidates.gate, candidates.tenant_id ORDER BY candidates.claim_order, candidates.id)
),
-- Rules 2 and 4: the turns end at the first job that doesn't fit. While permits are being saved for that job, other
-- jobs get only the spare ones.
next AS MATERIALIZED (
    SELECT line.gate,
        line.tenant_id,
        line.id,
        line.job_name,
        line.priority,
        line.position,
        CASE WHEN NOT line.is_saving AND line.step > 0 THEN row_number() OVER turns END AS turn,
        (sum(line.seats) OVER turns <= line.spare_seats) IS NOT FALSE AS fits_concurrency,
        (sum(line.uses) OVER turns <= line.spare_uses) IS NOT FALSE AS fits_rate
    FROM line
    WHERE NOT ((line.is_saving OR line.gives_way OR line.step = 0) AND line.is_too_costly)
    WINDOW turns AS (PARTITION BY line.gate ORDER BY line.step > 0, line.position, line.step)
),
-- Rule 2: bulk mail gives its turns to its tenant's other mail in the line, unless that has a lower priority.
-- Other jobs keep their turns.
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
        rooms.spare_seats AS seats
    FROM rooms
    WHERE rooms.is_rate_lower
        OR rooms.is_saving AND rooms.per_period IS NOT NULL
        OR rooms.gate IN (SELECT line.gate FROM line WHERE line.gives_way AND line.is_too_costly)
        OR rooms.gate IN (SELECT next.gate FROM next WHERE next.fits_concurrency AND NOT next.fits_rate)
),
-- Rule 7: resumed workflows don't wait for the rate. The conditions on max_attempts and claims find them in jobs_active_held_by.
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
    SELECT picked.gate, picked.id, max(picked.turn) AS turn
    FROM (
        SELECT next.gate, coalesce(overtaking.id, next.id) AS id, next.turn
        FROM next
        LEFT JOIN overtaking ON overtaking.bulk_id = next.id
        WHERE next.fits_concurrency AND next.fits_rate
        UNION ALL
        SELECT resumed.gate, resumed.id, NULL FROM resumed WHERE resumed.fits
    ) AS picked
    GROUP BY picked.gate, picked.id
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
        chosen.turn,
        jobs_active.tenant_id,
        jobs_active.queue_name,
        jobs_active.held_cost,
        @is_job_paused(jobs_active) AS is_paused,
        @is_held_elsewhere(jobs_active) AS is_held_elsewhere
),
-- Rule 3: the microseconds of a ticket's expiry encode the order of the turns. A job without a held_cost was blocked by
-- a lock timeout, so it gets no ticket and is admitted like a new job.
issued AS (
    INSERT INTO pgjobs_tickets (job_id, gate, cost, has_turn, expires_at)
    SELECT unblocked.id,
        unblocked.gate,
        unblocked.held_cost,
        unblocked.turn IS NOT NULL,
        rooms.expires_at + coalesce(unblocked.turn, 0) * interval '1 microsecond'
    FROM unblocked
    JOIN rooms ON rooms.gate = unblocked.gate
    WHERE NOT unblocked.is_held_elsewhere
        AND unblocked.held_cost IS NOT NULL
    ON CONFLICT (job_id, gate) DO UPDATE
    SET cost = excluded.cost,
        has_turn = excluded.has_turn,
        expires_at = excluded.expires_at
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
    coalesce(
        (SELECT unblocked.id FROM unblocked WHERE unblocked.gate = rooms.gate LIMIT 1),
        (SELECT min(outstanding.job_id) FROM outstanding WHERE outstanding.held_by IS NULL AND outstanding.gate = rooms.gate)
    ) AS job_id,
    rooms.opens_in,
    (
        SELECT min(unblocked.tenant_id)
        FROM unblocked
        WHERE unblocked.gate = rooms.gate
            AND unblocked.is_paused
            AND @next_in_line(rooms.gate, unblocked.tenant_id) <> unblocked.tenant_id
    ) AS paused_tenant
FROM rooms
