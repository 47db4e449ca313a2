-- gates/take_permits: admit as many newly claimed jobs as their limits have capacity for.
--
-- ids           bigint[]     most urgent first; a job appears once for each of its limits
-- fence_tokens  bigint[]     all arrays have the same length
-- gates         text[]       'limit NAME' or 'limit NAME/KEY'
-- costs         int[]        the job's whole cost
-- handed_gates  text[]       in a handoff, the only limit of each of `handed_names`
-- handed_names  text[]       jobs with these names ask too, if they have a ticket and this transaction has claimed them
-- now           timestamptz  null for the server's clock; only tests pass a value
--
-- Runs after lock_gates in the same transaction, which makes limits strict. A job gets all of its permits
-- or none. Capacity that other jobs have reserved is not available: see reserve_limits.
-- docs/internals/gates.md states the rules of the line, by the numbers used here.
--
-- Rule 7: a resumed workflow needs only concurrency permits, so it passes a line that may be waiting for the rate.
--
-- A limit without a row admits nothing: it is declared, but could not be written yet.
--
-- Returns `id` of each job that may not start, with the `gate` and `cost` of the narrowest limit that lacks capacity
-- for it, and whether that limit `has_row`. A job whose lease is lost may not start either. The other rows are for
-- each request that `is_admitted`. If it has paid to a rate, they have `paid_at` and `uses`.
-- Locks   new rows, the jobs' tickets and reservations, and earlier tickets SKIP LOCKED.
-- Index   jobs_active_pkey, jobs_active_lines, limit_uses_pkey, pgjobs_tickets_pkey, pgjobs_tickets_gate
WITH clock AS MATERIALIZED (
    SELECT coalesce(%(now)s::timestamptz, clock_timestamp()) AS now
),
given AS MATERIALIZED (
    SELECT listed.id, listed.fence_token, listed.gate, listed.cost, listed.position
    FROM unnest(
        %(ids)s::bigint[],
        %(fence_tokens)s::bigint[],
        %(gates)s::text[],
        %(costs)s::integer[]
    ) WITH ORDINALITY AS listed (id, fence_token, gate, cost, position)
    UNION ALL
    SELECT job.id, job.fence_token, handed.gate, ticket.cost, row_number() OVER (ORDER BY job.claim_order, job.id)
    FROM unnest(%(handed_gates)s::text[], %(handed_names)s::text[]) AS handed (gate, job_name)
    CROSS JOIN LATERAL (
        SELECT pgjobs_tickets.job_id, pgjobs_tickets.cost FROM pgjobs_tickets WHERE pgjobs_tickets.gate = handed.gate OFFSET 0
    ) AS ticket
    CROSS JOIN LATERAL @find_just_claimed(ticket.job_id) AS job
    -- A job with a group has to pass that first.
    WHERE job.job_name = handed.job_name AND job.group_key IS NULL
),
asked AS MATERIALIZED (
    SELECT given.id,
        given.fence_token,
        given.gate,
        given.cost,
        -- Rule 2: an email sorts just ahead of bulk mail in the same claim. Otherwise the bulk mail would take back the
        -- turn that it gave to the email.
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
        job.is_prepaid,
        ticket.has_turn,
        ticket.expires_at AS ticket_expires_at
    FROM given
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
    LEFT JOIN LATERAL (
        SELECT pgjobs_tickets.has_turn, pgjobs_tickets.expires_at
        FROM pgjobs_tickets
        WHERE job.held_cost IS NOT NULL
            AND pgjobs_tickets.job_id = given.id
            -- Not an equality, or the planner may read all tickets of the gate.
            AND pgjobs_tickets.gate IS NOT DISTINCT FROM given.gate
        LIMIT 1
    ) AS ticket ON true
),
reserved AS MATERIALIZED (
    SELECT reservation.job_id,
        reservation.gate,
        reservation.cost,
        reservation.job_id IN (SELECT given.id FROM given) AS is_asking
    FROM clock
    CROSS JOIN LATERAL @reservations_at(clock.now) AS reservation
),
-- Rule 2: the first job in each line. Looked up once per line, not per job: each lookup reads a whole index page.
heads AS MATERIALIZED (
    SELECT line.gate, line.tenant_id, head.claim_order, head.id
    FROM (SELECT DISTINCT asked.gate, asked.tenant_id FROM asked WHERE asked.held_cost IS NULL) AS line
    CROSS JOIN LATERAL @first_in_line(line.gate, line.tenant_id) AS head
),
rooms AS MATERIALIZED (
    SELECT named.gate,
        room.seats,
        room.uses,
        room.concurrency,
        room.per_period,
        room.period,
        room.total,
        room.last_tenant,
        others.reserved,
        line.spare_seats,
        line.spare_uses,
        line.awaited_cost,
        line.tenant_ids,
        @next_in_line(named.gate, room.last_tenant) AS next_tenant,
        greatest(room.used_at, clock.now) AS now
    FROM clock
    CROSS JOIN (SELECT DISTINCT asked.gate FROM asked) AS named
    LEFT JOIN LATERAL @usable_room(named.gate, clock.now) AS room ON true
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(reserved.cost), 0)::bigint AS reserved
        FROM reserved
        WHERE reserved.gate = named.gate
            AND NOT reserved.is_asking
    ) AS others
    CROSS JOIN LATERAL @line_state(named.gate, room, others.reserved, NULL, clock.now) AS line
),
requests AS MATERIALIZED (
    SELECT asked.id,
        asked.fence_token,
        asked.gate,
        asked.tenant_id,
        asked.cost,
        asked.turn,
        asked.position,
        asked.is_prepaid,
        asked.has_turn,
        asked.ticket_expires_at,
        taken.seats,
        taken.uses,
        rooms.seats - rooms.reserved AS free_seats,
        rooms.uses - rooms.reserved AS free_uses,
        rooms.spare_seats,
        rooms.spare_uses,
        rooms.period IS NOT NULL AS has_row,
        asked.id IN (SELECT reserved.job_id FROM reserved) AS has_reserved,
        -- Rules 2 and 7: a new job waits behind its tenant's earlier ones. Otherwise a steady stream would starve the oldest.
        asked.is_owned
            AND rooms.period IS NOT NULL
            AND (heads.id IS NULL OR asked.is_prepaid AND rooms.uses IS NOT NULL) AS is_eligible,
        -- Rules 3 and 4: a job without a ticket may take its own tenant's turn. It must not take another tenant's turn,
        -- or the permits that are being saved for a costlier job.
        asked.ticket_expires_at IS NULL
            AND (asked.tenant_id <> ANY (rooms.tenant_ids) OR asked.cost < rooms.awaited_cost) IS TRUE
            AND (asked.id, asked.gate) NOT IN (SELECT reserved.job_id, reserved.gate FROM reserved) AS must_yield
    FROM asked
    JOIN rooms ON rooms.gate = asked.gate
    CROSS JOIN LATERAL @taken_by(asked.cost, rooms) AS taken
    LEFT JOIN heads ON heads.gate = asked.gate
        AND heads.tenant_id = asked.tenant_id
        AND asked.held_cost IS NULL
        AND (heads.claim_order, heads.id) < (asked.claim_order, asked.id)
),
-- Rule 5: the limits of keys and tenants come first, and a job that one of them refuses takes nothing from a shared limit.
own AS MATERIALIZED (
    @judge_requests(NOT @is_shared_limit(request.gate))
),
judged AS MATERIALIZED (
    TABLE own
    UNION ALL
    @judge_requests(@is_shared_limit(request.gate) AND request.id NOT IN (SELECT own.id FROM own WHERE NOT own.is_open))
),
closed AS MATERIALIZED (
    SELECT DISTINCT ON (judged.id) judged.id,
        judged.gate,
        judged.cost,
        judged.has_row
    FROM judged
    WHERE NOT judged.is_open
    ORDER BY judged.id, judged.has_row, @limit_order(judged.gate)
),
passed AS MATERIALIZED (
    SELECT requests.id,
        requests.fence_token,
        requests.gate,
        requests.tenant_id,
        requests.cost,
        requests.seats,
        requests.uses,
        requests.is_prepaid,
        requests.has_turn,
        requests.ticket_expires_at
    FROM requests
    WHERE requests.id NOT IN (SELECT closed.id FROM closed)
),
redeemed AS (@delete_for_jobs(pgjobs_reservations, ARRAY(SELECT passed.id FROM passed))),
-- Rules 3 and 5: a job that goes on to wait for a wider limit keeps its ticket, or gets one if it leaves other jobs behind.
forwarded AS MATERIALIZED (
    SELECT requests.id, requests.gate, requests.cost
    FROM requests
    JOIN closed ON closed.id = requests.id
    WHERE @is_wider_limit(closed.gate, requests.gate)
        AND (requests.ticket_expires_at IS NOT NULL OR requests.gate IN (SELECT closed.gate FROM closed))
),
issued AS (
    INSERT INTO pgjobs_tickets (job_id, gate, cost, has_turn, expires_at)
    SELECT forwarded.id, forwarded.gate, forwarded.cost, false, clock.now
    FROM forwarded, clock
    ON CONFLICT DO NOTHING
),
collected AS (
    @delete_for_jobs(pgjobs_tickets, ARRAY(SELECT asked.id FROM asked WHERE asked.held_cost IS NOT NULL))
        AND (pgjobs_tickets.job_id, pgjobs_tickets.gate) NOT IN (SELECT forwarded.id, forwarded.gate FROM forwarded)
),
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
-- Rule 2: the round robin advances to the latest turn that was used. A job that starts out of turn must not make it
-- skip a waiting tenant.
turns AS MATERIALIZED (
    SELECT DISTINCT ON (passed.gate) passed.gate,
        passed.tenant_id AS last_tenant,
        max(passed.ticket_expires_at) FILTER (WHERE passed.has_turn) AS ticket_expires_at
    FROM passed
    JOIN rooms ON rooms.gate = passed.gate
    WHERE (
            passed.has_turn IS TRUE
            OR @position_in_round(passed.tenant_id, rooms.last_tenant) <= @position_in_round(rooms.next_tenant, rooms.last_tenant)
        ) IS NOT FALSE
        AND (NOT passed.is_prepaid OR @is_concurrency_lower(rooms) AND (passed.uses <= rooms.uses) IS NOT FALSE)
    GROUP BY passed.gate, passed.tenant_id, rooms.last_tenant
    ORDER BY passed.gate, ticket_expires_at DESC NULLS LAST, count(*) DESC, @position_in_round(passed.tenant_id, rooms.last_tenant) DESC
),
-- Rule 2: other workers may admit jobs with earlier turns after this one. Clear has_turn on their tickets, so that they
-- don't move the round robin back.
overtaken AS MATERIALIZED (
    SELECT earlier.ctid
    FROM turns
    CROSS JOIN LATERAL (
        SELECT ticket.ctid
        FROM pgjobs_tickets AS ticket
        WHERE ticket.gate = turns.gate
            AND ticket.expires_at < turns.ticket_expires_at
            AND ticket.has_turn
            AND ticket.job_id <> ALL (ARRAY(SELECT given.id FROM given))
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS earlier
),
settled AS (
    UPDATE pgjobs_tickets
    SET has_turn = false
    WHERE pgjobs_tickets.ctid = ANY (ARRAY(SELECT overtaken.ctid FROM overtaken))
),
-- Rules 1 and 7: only the admitted jobs pay, unless they are prepaid.
payments AS MATERIALIZED (
    SELECT passed.id,
        passed.gate,
        passed.cost,
        passed.uses,
        CASE WHEN rooms.uses IS NOT NULL AND NOT passed.is_prepaid AND passed.uses > 0 THEN rooms.now END AS paid_at
    FROM passed
    JOIN rooms ON rooms.gate = passed.gate
),
used AS (
    INSERT INTO limit_uses (gate, used_at, total, cost, expires_at, last_tenant)
    SELECT rooms.gate,
        rooms.now,
        rooms.total + paid.uses,
        paid.uses,
        rooms.now + rooms.period,
        coalesce(turns.last_tenant, rooms.last_tenant)
    FROM (
        SELECT payments.gate, sum(payments.uses) AS uses FROM payments WHERE payments.paid_at IS NOT NULL GROUP BY payments.gate
    ) AS paid
    JOIN rooms ON rooms.gate = paid.gate
    LEFT JOIN turns ON turns.gate = paid.gate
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
SELECT closed.id, closed.gate, closed.cost, closed.has_row, false AS is_admitted, NULL AS paid_at, NULL AS uses
FROM closed
UNION ALL
SELECT payments.id, payments.gate, payments.cost, true, true, payments.paid_at, payments.uses
FROM payments
