-- gates/lock_lines: take the exclusive right to unblock jobs at each given limit that has blocked jobs.
--
-- gates  text[]  few enough for the server's lock table
--
-- unblock_limits follows in the same transaction, and so sees the tickets of the previous lock holder. The timers of
-- all workers fire together, and each would otherwise hand out the same permits. These are not the locks of lock_gates,
-- which are held during a durable commit.
--
-- Returns nothing useful.
-- Locks   advisory locks of the class 1785489774 ('jlin' in ASCII), until commit.
-- Index   jobs_active_lines
SELECT pg_advisory_xact_lock(1785489774, ordered.hash)
FROM (
    SELECT hashtext(named.gate) AS hash
    FROM unnest(%(gates)s::text[]) AS named (gate)
    WHERE @has_line(named.gate)
    ORDER BY 1
) AS ordered


-- gates/sweep_schedules: delete the permits of finished runs at schedules' gates, and find the gates that block jobs.
--
-- gates  text[]
--
-- Few schedules have blocked jobs. For all others, unblock_limits would do no more than this, at many times the cost.
--
-- Returns `gate` of each that has a line.
-- Locks   job_seats rows of finished attempts, SKIP LOCKED, until commit.
-- Index   job_seats_pkey, jobs_active_lines, jobs_active_pkey
WITH hint AS MATERIALIZED (@commit_without_waiting()),
named AS MATERIALIZED (
    SELECT given.gate, @has_line(given.gate) AS has_line
    FROM hint
    CROSS JOIN unnest(%(gates)s::text[]) AS given (gate)
),
gone AS MATERIALIZED (
    SELECT seat.ctid
    FROM named
    CROSS JOIN LATERAL (
        SELECT job_seats.ctid
        FROM job_seats
        WHERE job_seats.gate = named.gate
            AND @is_vacated(job_seats)
        FOR UPDATE SKIP LOCKED
    ) AS seat
    -- At a gate with blocked jobs, the permit stays, so that maintenance checks the gate if this process dies.
    WHERE named.has_line IS NULL
),
swept AS (
    DELETE FROM job_seats
    WHERE job_seats.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
)
SELECT named.gate
FROM named
WHERE named.has_line


-- gates/release_tickets: stop holding permits for the jobs unblocked at some limits, because no worker claims them.
--
-- gates  text[]
--
-- The ticket of a pending job is deleted. The ticket of a job that waits for a wider limit is made to expire now.
--
-- Returns nothing.
-- Locks   pgjobs_tickets rows, SKIP LOCKED, until commit.
-- Index   pgjobs_tickets_gate, jobs_active_pkey
WITH unused AS MATERIALIZED (
    SELECT ticket.ctid, job.status
    FROM pgjobs_tickets AS ticket
    CROSS JOIN LATERAL (SELECT jobs_active.status FROM jobs_active WHERE jobs_active.id = ticket.job_id LIMIT 1) AS job
    WHERE ticket.gate = ANY (%(gates)s::text[])
        AND (job.status = 'pending' OR job.status = 'blocked' AND ticket.expires_at > statement_timestamp())
    FOR UPDATE OF ticket SKIP LOCKED
),
expired AS (
    UPDATE pgjobs_tickets
    SET expires_at = statement_timestamp()
    WHERE pgjobs_tickets.ctid = ANY (ARRAY(SELECT unused.ctid FROM unused WHERE unused.status = 'blocked'))
)
DELETE FROM pgjobs_tickets
WHERE pgjobs_tickets.ctid = ANY (ARRAY(SELECT unused.ctid FROM unused WHERE unused.status = 'pending'))


-- gates/prune_tickets: delete up to `limit` tickets of jobs that have finished or were deleted.
--
-- limit  int  at least 1
--
-- Returns `job_id` of each.
-- Locks   pgjobs_tickets rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
@prune(pgjobs_tickets, NOT @is_unfinished(pgjobs_tickets.job_id))
RETURNING pgjobs_tickets.job_id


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


-- gates/read_heads: read the first blocked job at each of the given limits, and the one whose turn it is.
--
-- gates  text[]
--
-- Returns `gate`, `tenant_id`, `job_name`, `payload` (JSON text), `payload_version` and `id` of each.
-- Index   jobs_active_lines, jobs_active_pkey, limit_uses_pkey
SELECT named.gate,
    job.tenant_id,
    job.job_name,
    job.payload::text AS payload,
    job.payload_version,
    job.id
FROM unnest(%(gates)s::text[]) AS named (gate)
LEFT JOIN LATERAL @usable_room(named.gate, clock_timestamp()) AS room ON true
CROSS JOIN LATERAL (
    SELECT DISTINCT @next_in_line(named.gate, served.tenant_id) AS tenant_id
    FROM (VALUES (NULL), (room.last_tenant)) AS served (tenant_id)
) AS turn
CROSS JOIN LATERAL @first_in_line(named.gate, turn.tenant_id) AS head
CROSS JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.job_name,
        jobs_active.payload,
        jobs_active.payload_version
    FROM jobs_active
    WHERE jobs_active.id = head.id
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
