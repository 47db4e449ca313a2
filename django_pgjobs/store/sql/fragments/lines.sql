-- The line at a limit: the jobs that have left it with a ticket, and the permits that are left for the next ones.
-- docs/internals/gates.md states the rules, by the numbers used here.

-- limit_breadth(gate): 0 for the limit of a key, 1 for that of a tenant, and 2 for a shared one.
CASE WHEN @is_shared_limit(@gate) THEN 2 WHEN @gate ~ '^[^/]*/tenant -?[0-9]+$' THEN 1 ELSE 0 END

-- is_shared_limit(gate): whether a limit's gate has no key.
(strpos(@gate, '/') = 0)

-- limit_order(gate): the order in which a job waits for its limits, narrowest first. The name only breaks ties (rule 5).
(@limit_breadth(@gate), @gate)

-- is_wider_limit(other, gate): whether `other` is the gate of a wider limit than `gate`.
-- If one job at `gate` needs that limit, so do all jobs there with the same name and tenant.
(starts_with(@other, @LIMIT_GATE) AND @limit_breadth(@other) > @limit_breadth(@gate))

-- is_budget(room): whether a usable_room has an hourly or daily rate.
(@room.period >= interval '1 hour')

-- is_held_elsewhere(job): whether a job couldn't use its permits, because of a pause or a circuit breaker (rule 4).
(@is_job_paused(@job) OR @refused_by(@job) IS NOT NULL)

-- reservations_at(time): the reservations that are in effect, and whose jobs could use them.
(
    SELECT claimed.job_id, claimed.gate, claimed.cost
    FROM pgjobs_reserved(@time) AS claimed
    WHERE (SELECT NOT @is_held_elsewhere(holder) FROM jobs_active AS holder WHERE holder.id = claimed.job_id)
)

-- gives_way(job, room, time): whether other tenants may pass a job that doesn't fit. Saving more than half of an
-- hourly or daily rate for one job stops the others for hours, so that begins only once the job has waited for a
-- whole period (rule 4).
(@is_budget(@room) AND @job.cost > greatest(@room.per_period / 2, 1) AND @job.scheduled_at > @time - @room.period)

-- ticket_lifetime(room): how long the permits of a usable_room are held for an unblocked job. The time is
-- short, because the permits are idle if no worker claims the job. It is longer if the job's next turn may be
-- hours away (rule 3).
CASE WHEN @room.concurrency IS NULL AND @is_budget(@room) THEN interval '3 s' ELSE interval '250 ms' END

-- tickets_at(gate, since, time): a limit's latest tickets that expire after `since`, with their jobs. A ticket counts
-- while its job is on the way to admission, or waits for a wider limit (rule 3).
(
    SELECT issued.job_id,
        issued.cost,
        issued.has_turn,
        issued.expires_at,
        bearer.tenant_id,
        bearer.job_name,
        bearer.queue_name,
        bearer.claim_order,
        bearer.held_by,
        bearer.is_prepaid
    FROM (
        SELECT kept.job_id, kept.cost, kept.has_turn, kept.expires_at
        FROM pgjobs_tickets AS kept
        WHERE kept.gate = @gate
            AND kept.expires_at > @since
        ORDER BY kept.expires_at DESC
        LIMIT 1000
    ) AS issued
    CROSS JOIN LATERAL (
        SELECT holder.tenant_id, holder.job_name, holder.queue_name, holder.claim_order, holder.held_by,
            @is_prepaid(holder) AS is_prepaid
        FROM jobs_active AS holder
        WHERE holder.id = issued.job_id
            AND CASE holder.status
                WHEN 'pending' THEN true
                -- A claimed job takes its ticket within moments. After that, the ticket is left over.
                WHEN 'running' THEN holder.locked_at > @time - interval '250 ms'
                ELSE @is_wider_limit(holder.held_by, @gate)
            END
        LIMIT 1
    ) AS bearer
)

-- tickets_at_wider_limits(gate): the jobs that have left a limit's line and wait in another, so that later ones may stay behind.
SELECT ticket.job_id, ticket.tenant_id, ticket.job_name, ticket.held_by, ticket.expires_at
FROM @tickets_at(@gate, '-infinity', statement_timestamp()) AS ticket
WHERE ticket.held_by IS NOT NULL

-- first_in_line(gate, tenant): a tenant's most urgent blocked job at a gate, if it has one (rule 2).
(
    SELECT foremost.id, foremost.claim_order, foremost.tenant_id, foremost.queue_name, foremost.job_name,
        foremost.is_probe, foremost.scheduled_at,
        coalesce(foremost.held_cost, 1) AS cost
    FROM jobs_active AS foremost
    WHERE foremost.held_by = @gate
        AND foremost.tenant_id = @tenant
    ORDER BY foremost.claim_order, foremost.id
    LIMIT 1
)

-- line_state(gate, room, reserved, after, time): what the line leaves of a usable_room, of which some permits are `reserved`.
--     last_tenant    the tenant that had the last turn, or `after` if none is known
--     next_id        the blocked job whose turn it is; null if there is none
--     seats, uses    the concurrency permits and rate permits that no ticket or reservation holds
--     is_saving      that job needs more than those, so permits are being saved for it
--     spare_seats, spare_uses    what other jobs can take without delaying that job
--     awaited_cost   the highest cost that permits are held or saved for
--     tenant_ids     the tenants that have tickets
--     expires_at     when the first ticket expires
(
    SELECT turn.last_tenant,
        head.id AS next_id,
        unclaimed.seats,
        unclaimed.uses,
        (lacks.seats OR lacks.uses) IS TRUE AS is_saving,
        CASE WHEN lacks.seats THEN least(unclaimed.seats, 0) ELSE unclaimed.seats END AS spare_seats,
        -- Rule 4, backfilling: the job starts when a certain use expires. Other jobs may take the permits
        -- that it won't need then.
        CASE
            WHEN lacks.uses AND unclaimed.uses > 0 THEN least(unclaimed.uses, coalesce((
                SELECT awaited.total - (@room.total - lacks.others)
                FROM @last_use_to_expire(@gate, @room, lacks.others, @time) AS awaited
            ), 0))
            ELSE unclaimed.uses
        END AS spare_uses,
        greatest(called.cost, CASE WHEN lacks.seats OR lacks.uses THEN head.cost END) AS awaited_cost,
        called.tenant_ids,
        called.expires_at
    FROM (
        SELECT coalesce(sum(price.seats), 0) AS seats,
            coalesce(sum(price.uses) FILTER (WHERE NOT ticket.is_prepaid), 0) AS uses,
            max(ticket.cost) AS cost,
            array_agg(ticket.tenant_id) AS tenant_ids,
            min(ticket.expires_at) AS expires_at,
            (array_agg(ticket.tenant_id ORDER BY ticket.expires_at DESC) FILTER (WHERE ticket.has_turn))[1] AS last_tenant
        FROM @tickets_at(@gate, @time, @time) AS ticket
        CROSS JOIN LATERAL @taken_by(ticket.cost, @room) AS price
    ) AS called
    CROSS JOIN LATERAL (SELECT coalesce(called.last_tenant, @room.last_tenant, @after) AS last_tenant) AS turn
    CROSS JOIN LATERAL (
        SELECT @room.seats - @reserved - called.seats AS seats, @room.uses - @reserved - called.uses AS uses
    ) AS unclaimed
    LEFT JOIN LATERAL @first_in_line(@gate, (SELECT @next_in_line(@gate, turn.last_tenant))) AS head ON true
    LEFT JOIN LATERAL (
        SELECT price.seats > unclaimed.seats AS seats,
            price.uses > unclaimed.uses AS uses,
            @room.per_period - price.uses - @reserved - called.uses AS others
        FROM @taken_by(head.cost, @room) AS price
        WHERE head.id IS NOT NULL
            AND NOT @is_held_elsewhere(head)
            AND NOT @gives_way(head, @room, @time)
    ) AS lacks ON true
    -- OFFSET keeps the planner from repeating the lookups for each mention.
    OFFSET 0
)

-- judge_requests(condition): each of the `requests` of take_permits that meets a condition, and whether its limit `is_open`.
SELECT request.id,
    request.gate,
    request.cost,
    request.has_row,
    request.is_eligible
        AND @fit_together(request, true, request.free_seats, request.free_uses)
        AND (NOT request.must_yield OR @fit_together(request, request.must_yield, request.spare_seats, request.spare_uses))
        AS is_open
FROM requests AS request
WHERE @condition
WINDOW line AS (PARTITION BY request.gate ORDER BY NOT request.has_reserved, request.must_yield, request.turn, request.position)

-- fit_together(request, counted, seats, uses): whether a request and the `counted` ones before it in the window `line` fit (rule 7).
(
    (sum(@request.seats) FILTER (WHERE @request.is_eligible AND @counted) OVER line <= @seats) IS NOT FALSE
    AND (
        @request.is_prepaid
        OR sum(@request.uses) FILTER (WHERE @request.is_eligible AND @counted AND NOT @request.is_prepaid) OVER line <= @uses
    ) IS NOT FALSE
)

-- is_in_line_by_name(job, gate, tenant): whether a job is among a tenant's at a limit, in the terms of jobs_active_line_names.
starts_with(@job.held_by, @LIMIT_GATE) AND coalesce(@job.held_by, '') = @gate AND @job.tenant_id = @tenant

-- lock_next_in_line(quotas, condition): for each row of `quotas`, lock up to its `quota` of jobs, most urgent first.
-- `condition` selects them, and refers to each as `job`.
SELECT @quotas.gate, @quotas.step, @quotas.tenant_id, locked.id, locked.job_name, locked.priority, locked.claim_order,
    locked.scheduled_at,
    coalesce(locked.held_cost, 1) AS cost,
    locked.queue_name,
    locked.is_probe
FROM @quotas
CROSS JOIN LATERAL (
    SELECT job.id, job.job_name, job.priority, job.claim_order, job.scheduled_at, job.held_cost, job.queue_name, job.tenant_id,
        job.is_probe
    FROM jobs_active AS job
    WHERE @condition
    ORDER BY job.claim_order, job.id
    LIMIT greatest(@quotas.quota, 0)
    FOR NO KEY UPDATE SKIP LOCKED
) AS locked

-- has_delayed_jobs(gate, tenant): whether a tenant has a delayed job among the `outstanding` ones of unblock_limits.
(@gate, @tenant) IN (SELECT outstanding.gate, outstanding.tenant_id FROM outstanding WHERE outstanding.is_delayed)
