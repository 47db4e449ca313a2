-- gates/declare_limits: store the limits that are declared in code.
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


-- gates/lock_gates: take the exclusive right to admit jobs at the given gates, until the transaction ends.
--
-- gates    text[]
-- timeout  text    the longest wait for a lock, in the format of lock_timeout
--
-- take_permits or take_turns follows in the same transaction. As a separate statement it gets a new
-- snapshot, which includes every job that the previous lock holder admitted.
--
-- Gates are hashed into 1,024 buckets, so that no claim can fill the server's lock table. Buckets are
-- locked in ascending order and before any row, which prevents deadlocks. The locks are only held
-- briefly, so waiting is better than requeuing the claimed jobs.
--
-- Returns nothing useful.
-- Locks   advisory locks of the class 1785160052 ('jgat' in ASCII), until commit.
SELECT pg_advisory_xact_lock(1785160052, ordered.bucket)
FROM (SELECT set_config('lock_timeout', %(timeout)s::text, true)) AS patience
CROSS JOIN (
    SELECT DISTINCT hashtext(named.gate) & 1023 AS bucket
    FROM unnest(%(gates)s::text[]) AS named (gate)
    ORDER BY 1
) AS ordered


-- gates/refund_uses: refund what jobs have paid to rate limits, because they did not start (rule 1 in gates.md).
--
-- gates     text[]         all arrays have one element per payment
-- paid_ats  timestamptz[]  as returned by take_permits
-- uses      int[]
--
-- Runs after lock_gates in the same transaction, and at most once for a payment.
--
-- The rows of limit_uses are rewritten from the payment on, which covers only a few seconds. Adding a row with a
-- negative cost would not work: it would expire later than the payment, and then let too many jobs start. Rows with the
-- same time are merged, to keep their primary keys distinct.
--
-- Returns nothing useful.
-- Locks   limit_uses rows, until commit. It waits only for prune_uses.
-- Index   limit_uses_pkey
WITH refunds AS MATERIALIZED (
    SELECT given.gate COLLATE "C" AS gate, given.paid_at, sum(given.uses) AS uses
    FROM unnest(%(gates)s::text[], %(paid_ats)s::timestamptz[], %(uses)s::integer[]) AS given (gate, paid_at, uses)
    GROUP BY given.gate, given.paid_at
),
removed AS (
    DELETE FROM limit_uses
    WHERE limit_uses.ctid = ANY (ARRAY(
        SELECT unnest(ARRAY(
            SELECT later.ctid FROM limit_uses AS later WHERE later.gate = first.gate AND later.used_at >= first.paid_at
        ))
        FROM (SELECT refunds.gate, min(refunds.paid_at) AS paid_at FROM refunds GROUP BY refunds.gate) AS first
    ))
    RETURNING limit_uses.gate, limit_uses.used_at, limit_uses.total, limit_uses.cost, limit_uses.expires_at, limit_uses.last_tenant
)
INSERT INTO limit_uses (gate, used_at, total, cost, expires_at, last_tenant)
SELECT removed.gate,
    removed.used_at,
    max(removed.total) - sum(coalesce(refunds.uses, 0)) OVER (PARTITION BY removed.gate ORDER BY removed.used_at),
    sum(removed.cost) - coalesce(refunds.uses, 0),
    max(removed.expires_at),
    (array_agg(removed.last_tenant ORDER BY removed.total DESC))[1]
FROM removed
LEFT JOIN refunds ON refunds.gate = removed.gate AND refunds.paid_at = removed.used_at
GROUP BY removed.gate, removed.used_at, refunds.uses
RETURNING limit_uses.gate


-- gates/skip_tenants: end the turns of tenants whose unblocked job has been refused at another gate, or isn't claimed.
--
-- ids    bigint[]  those jobs, before they are blocked again
-- gates  text[]    for each, a limit that it has not used
--
-- Otherwise a concurrency permit would be idle until all of the tenant's jobs have left the line.
-- If the jobs wait for the limit's rate instead, the tenant keeps its turn, because its next one may be hours away.
--
-- Runs after lock_gates in the same transaction.
--
-- Returns `gate` of each turn that was ended.
-- Locks   only the new rows.
-- Index   jobs_active_pkey, jobs_active_lines, limit_uses_pkey
WITH unused AS MATERIALIZED (
    SELECT DISTINCT given.gate, job.tenant_id
    FROM unnest(%(ids)s::bigint[], %(gates)s::text[]) AS given (id, gate)
    CROSS JOIN LATERAL (
        SELECT jobs_active.tenant_id, jobs_active.held_cost
        FROM jobs_active
        WHERE jobs_active.id = given.id
        LIMIT 1
    ) AS job
    WHERE job.held_cost IS NOT NULL
),
skipped AS MATERIALIZED (
    SELECT unused.gate,
        unused.tenant_id AS last_tenant,
        room.total,
        greatest(room.used_at, statement_timestamp()) AS now
    FROM unused
    CROSS JOIN LATERAL @usable_room(unused.gate, statement_timestamp()) AS room
    WHERE unused.tenant_id = @next_in_line(unused.gate, room.last_tenant)
        AND @is_concurrency_lower(room)
)
@record_turns(skipped)
RETURNING limit_uses.gate


-- gates/take_turns: admit the newly claimed jobs that are next in their groups.
--
-- ids           bigint[]  all arrays have one element per job
-- fence_tokens  bigint[]
-- gates         text[]    'group TENANT/KEY'
-- handed_gates  text[]    in a handoff, its groups: their next jobs ask too, if this transaction has claimed them
--
-- Runs after lock_gates in the same transaction, so that two jobs of a group never both start.
--
-- Returns `id` and `gate` of each job, and whether it `is_admitted`. One whose lease is lost isn't.
-- Locks   job_places rows of admitted jobs, until commit.
-- Index   jobs_active_pkey
WITH asked AS MATERIALIZED (
    SELECT given.id,
        given.gate,
        coalesce(
            @token_of(given.id) = given.fence_token,
            false
        ) AS is_owned
    FROM unnest(
        %(ids)s::bigint[],
        %(fence_tokens)s::bigint[],
        %(gates)s::text[]
    ) AS given (id, fence_token, gate)
    UNION ALL
    SELECT job.id, handed.gate, true
    FROM unnest(%(handed_gates)s::text[]) AS handed (gate)
    CROSS JOIN pgjobs_next_of_group(handed.gate) AS next
    CROSS JOIN LATERAL @find_just_claimed(next.job_id) AS job
),
nexts AS MATERIALIZED (
    SELECT named.gate,
        next.job_id,
        next.place
    FROM (SELECT DISTINCT asked.gate FROM asked) AS named
    CROSS JOIN pgjobs_next_of_group(named.gate) AS next
),
begun AS (
    UPDATE job_places
    SET place = -job_places.place
    FROM nexts
    WHERE job_places.gate = nexts.gate
        AND job_places.place = nexts.place
        AND job_places.place > 0
        AND nexts.job_id IN (SELECT asked.id FROM asked WHERE asked.is_owned)
)
SELECT asked.id,
    asked.gate,
    asked.is_owned AND (nexts.job_id = asked.id) IS NOT FALSE AS is_admitted
FROM asked
LEFT JOIN nexts ON nexts.gate = asked.gate


-- gates/reserve_limits: prevent starvation of jobs with several limits, by reserving permits while they wait.
--
-- ids        bigint[]  jobs that take_permits has just rejected, most urgent first, once for each limit
-- gates      text[]    all arrays have the same length
-- costs      int[]
-- waits_for  text[]    the limit that rejected the job: the first in limit_order without capacity
--
-- A job is blocked at one limit at a time, and later jobs use up its other limits meanwhile. Once it has
-- been sent from one limit to another twice, it reserves the limits that limit_order puts before the one that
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
        jsonb_object_agg(given.gate, given.cost) FILTER (WHERE @limit_order(given.gate) < @limit_order(given.waits_for)) AS costs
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
        -- Reserve nothing if the rate limit stays used up for longer than the reservation would last.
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


-- gates/block_jobs: undo the claims of jobs that may not start, and block them at their gates.
--
-- ids           bigint[]  all arrays have one element per job
-- fence_tokens  bigint[]
-- gates         text[]    stored in held_by; null makes the job pending again
-- costs         int[]     the permits needed from a limit; null for other gates
-- worker_id     text      the worker that claimed the jobs
--
-- Claims do not see a blocked job until it is unblocked. The gate may have opened just before the job
-- was blocked, so the caller must check it afterward with unblock_limits or unblock_groups.
--
-- Returns `id` of each job updated. A job is missing if its lease is lost, it was cancelled,
-- or another session has locked its row. The caller must requeue those like any other attempt.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH held AS MATERIALIZED (
    SELECT job.id,
        given.gate,
        given.cost
    FROM unnest(
        %(ids)s::bigint[],
        %(fence_tokens)s::bigint[],
        %(gates)s::text[],
        %(costs)s::integer[]
    ) AS given (id, fence_token, gate, cost)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
            AND NOT jobs_active.cancel_requested
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
-- Record the gates for maintenance, in case the worker dies before it checks them. Breakers and pauses need no record,
-- because maintenance checks those anyway.
noted AS (
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT DISTINCT held.gate FROM held WHERE @gate_prefix(held.gate) NOT IN (@BREAKER_GATE, @PAUSE_GATE)
)
UPDATE jobs_active
SET status = CASE WHEN held.gate IS NULL THEN 'pending' ELSE 'blocked' END::job_status,
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
    held_by = held.gate,
    held_cost = held.cost,
    -- A job that a pause blocks stops being a probe, or it would bypass its breaker whenever the pause ends.
    is_probe = jobs_active.is_probe AND NOT starts_with(coalesce(held.gate, ''), @PAUSE_GATE),
    attempt = greatest(jobs_active.attempt - 1, 0),
    claims = jobs_active.claims - 1,
    started_at = nullif(jobs_active.started_at, jobs_active.locked_at),
    @clear_lease(),
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
FROM held
WHERE @has_id(jobs_active, held.id)
    AND jobs_active.status = 'running'
RETURNING jobs_active.id


-- gates/delete_positions: delete the positions of jobs in their groups.
--
-- ids  bigint[]  jobs without a group are ignored
--
-- A redriven job goes to the end of its group. Its old position, if not yet pruned, would count again.
--
-- Returns nothing.
-- Locks   job_places rows, until commit.
-- Index   jobs_active_pkey, job_places_pkey
DELETE FROM job_places
USING (
    SELECT jobs_active.id,
        @group_gate(jobs_active.tenant_id, jobs_active.group_key) AS gate
    FROM jobs_active
    WHERE jobs_active.id = ANY (%(ids)s::bigint[])
        AND jobs_active.group_key IS NOT NULL
) AS redriven
WHERE job_places.gate = redriven.gate
    AND job_places.job_id = redriven.id


-- gates/assign_positions: append newly inserted jobs to their groups.
--
-- ids  bigint[]  jobs without a group are ignored
--
-- Runs in the transaction that inserts the jobs. A trigger assigns their final positions at commit.
-- So the jobs of one transaction keep the order given here, and if one transaction has to wait for
-- another, its jobs come after the other's.
--
-- Returns nothing.
-- Locks   only the new rows.
-- Index   jobs_active_pkey
INSERT INTO job_places (gate, job_id)
SELECT job.gate,
    given.id
FROM unnest(%(ids)s::bigint[]) WITH ORDINALITY AS given (id, position)
CROSS JOIN LATERAL (
    SELECT @group_gate(jobs_active.tenant_id, jobs_active.group_key) AS gate
    FROM jobs_active
    WHERE jobs_active.id = given.id
        AND jobs_active.group_key IS NOT NULL
    LIMIT 1
) AS job
ORDER BY given.position


-- gates/prune_permits: delete up to `limit` permits of finished attempts.
--
-- limit  int  at least 1
--
-- These no longer count toward their limit. They remain if the worker died before deleting them and
-- the limit has not been checked since.
--
-- Returns `job_id` of each.
-- Locks   job_seats rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
@prune(job_seats, @is_vacated(job_seats))
RETURNING job_seats.job_id


-- gates/prune_positions: delete up to `limit` group positions of jobs that have finished or were deleted.
--
-- limit  int  at least 1
--
-- These have no effect. They remain if the job was cancelled, or its worker died before deleting them.
--
-- Returns `job_id` of each.
-- Locks   job_places rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
@prune(job_places, NOT @is_unfinished(job_places.job_id))
RETURNING job_places.job_id


-- gates/prune_uses: delete up to `limit` expired uses of limits.
--
-- limit  int  at least 1
--
-- A limit's latest use says whose turn is next, so it gets another minute while jobs wait at the limit.
--
-- Returns `gate` of each, deleted or not.
-- Locks   limit_uses rows, SKIP LOCKED, until commit.
-- Index   limit_uses_expiry, limit_uses_pkey
WITH expired AS MATERIALIZED (
    SELECT limit_uses.ctid,
        limit_uses.gate,
        @has_line(limit_uses.gate)
            AND limit_uses.used_at = (SELECT max(other.used_at) FROM limit_uses AS other WHERE other.gate = limit_uses.gate)
            AS is_needed
    FROM limit_uses
    WHERE limit_uses.expires_at < statement_timestamp()
    ORDER BY limit_uses.expires_at
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
),
kept AS (
    UPDATE limit_uses
    SET expires_at = statement_timestamp() + interval '1 minute'
    WHERE limit_uses.ctid = ANY (ARRAY(SELECT expired.ctid FROM expired WHERE expired.is_needed))
),
deleted AS (
    DELETE FROM limit_uses
    WHERE limit_uses.ctid = ANY (ARRAY(SELECT expired.ctid FROM expired WHERE expired.is_needed IS NOT TRUE))
)
SELECT expired.gate
FROM expired


-- gates/prune_reservations: delete up to `limit` reservations of jobs that have finished or were deleted.
--
-- limit  int  at least 1
--
-- Returns `job_id` of each.
-- Locks   pgjobs_reservations rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
@prune(pgjobs_reservations, NOT @is_unfinished(pgjobs_reservations.job_id))
RETURNING pgjobs_reservations.job_id


-- gates/exhaust_limits: close the limits that running attempts have reported as exhausted.
--
-- ids           bigint[]
-- fence_tokens  bigint[]    all arrays have the same length
-- gates         text[]      'limit NAME' or 'limit NAME/KEY'
-- durations     interval[]
-- worker_id     text
--
-- A report is a row of limit_uses under a gate of its own, so it is pruned and erased like a use:
--     used_at     when the limit opens again
--     total       the fencing token, which keeps the rows distinct
--     cost        the length of the streak at that time, in milliseconds
--     expires_at  a minute later, so that the next report can continue the streak
--
-- Rows are only added, and the latest time applies, so no report can shorten another or wait for it.
-- A streak continues if the limit was open for no longer than the new report lasts, or for five seconds.
--
-- Returns nothing.
-- Locks   only the new rows.
-- Index   jobs_active_pkey, limit_uses_pkey
INSERT INTO limit_uses (gate, used_at, total, cost, expires_at)
SELECT @exhaustion_gate(given.gate),
    ends.at,
    given.fence_token,
    coalesce(previous.cost, 0) + 1000 * extract(epoch FROM ends.at - coalesce(previous.used_at, statement_timestamp())),
    ends.at + interval '1 min'
FROM unnest(
    %(ids)s::bigint[],
    %(fence_tokens)s::bigint[],
    %(gates)s::text[],
    %(durations)s::interval[]
) AS given (id, fence_token, gate, duration)
CROSS JOIN LATERAL @find_owned(given, %(worker_id)s::text) AS job
CROSS JOIN LATERAL (SELECT statement_timestamp() + given.duration AS at) AS ends
LEFT JOIN LATERAL (
    SELECT report.used_at, report.cost
    FROM limit_uses AS report
    WHERE report.gate = @exhaustion_gate(given.gate)
        AND report.used_at >= statement_timestamp() - greatest(given.duration, interval '5 s')
        AND report.expires_at > statement_timestamp()
    ORDER BY report.used_at DESC
    LIMIT 1
) AS previous ON true
WHERE previous.used_at IS NULL OR previous.used_at < ends.at


-- gates/find_exhausted: find which of the given limits are exhausted.
--
-- gates  text[]  'limit NAME' or 'limit NAME/KEY'
--
-- Returns `gate` of each.
-- Index   limit_uses_pkey
SELECT named.gate
FROM unnest(%(gates)s::text[]) AS named (gate)
WHERE @exhausted_until(named.gate, statement_timestamp()) IS NOT NULL
