-- 0051_plans: the functions that have changed.
--
-- Locks: no table.

CREATE OR REPLACE FUNCTION room_of_limit(asked_gate text, asked_at timestamptz)
RETURNS TABLE (
    seats     bigint,
    uses      bigint,
    most      integer,
    period    interval,
    total     bigint,
    used_at   timestamptz,
    opens_at  timestamptz
)
LANGUAGE sql STABLE AS $$
    SELECT room.seats, room.uses, room.most, room.period, room.total, room.used_at, room.opens_at
    FROM (
        SELECT rule.at_a_time - inside.cost AS seats,
            rule.per_period - coalesce(last.total - first.total + first.cost, 0) AS uses,
            greatest(1, least(rule.at_a_time, rule.per_period)) AS most,
            rule.period,
            coalesce(last.total, 0) AS total,
            last.used_at,
            first.used_at + rule.period AS opens_at,
            least(rule.at_a_time, rule.per_period, 1) > 0 AS is_open
        FROM (
            SELECT allowed.concurrency AS at_a_time,
                allowed.per_period,
                allowed.period + least(allowed.period / 50, interval '1 s') AS period
            FROM (
                SELECT declared.name,
                    coalesce(CASE WHEN declared.at_a_time_override = 0 THEN 0 ELSE coalesce(own.concurrency, declared.at_a_time_override) END, declared.at_a_time) AS concurrency,
                    coalesce(CASE WHEN declared.per_period_override = 0 THEN 0 ELSE coalesce(own.per_period, declared.per_period_override) END, declared.per_period) AS per_period,
                    declared.period,
                    coalesce(own.concurrency, own.per_period) IS NOT NULL AS has_override,
                    least(own.concurrency, own.per_period, 1) = 0 AS is_key_paused
                FROM limits AS declared
                CROSS JOIN pgjobs_override_of(asked_gate) AS own
                WHERE declared.name = split_part(substr(asked_gate, strpos(asked_gate, ' ') + 1), '/', 1)
            ) AS allowed
        ) AS rule
        CROSS JOIN LATERAL (
            SELECT coalesce(sum(job_seats.cost), 0)::bigint AS cost
            FROM job_seats
            WHERE job_seats.gate = asked_gate
                AND rule.at_a_time IS NOT NULL
                AND (
                    SELECT jobs_active.fence_token
                    FROM jobs_active
                    WHERE jobs_active.id = job_seats.job_id
                ) = job_seats.fence_token
        ) AS inside
        LEFT JOIN LATERAL (
            SELECT newest.used_at, newest.total, newest.last_tenant
            FROM limit_uses AS newest
            WHERE newest.gate = asked_gate
            ORDER BY newest.used_at DESC, newest.total DESC
            LIMIT 1
        ) AS last ON true
        LEFT JOIN LATERAL (
            SELECT limit_uses.total,
                limit_uses.cost,
                limit_uses.used_at
            FROM limit_uses
            WHERE limit_uses.gate = asked_gate
                AND rule.per_period IS NOT NULL
                AND limit_uses.used_at > asked_at - rule.period
            ORDER BY limit_uses.used_at, limit_uses.total
            LIMIT 1
        ) AS first ON true
    ) AS room
$$;

CREATE OR REPLACE FUNCTION pgjobs_schedule_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF (NEW.cron_expression, NEW.timezone) <> (OLD.cron_expression, OLD.timezone) OR NEW.enabled AND NOT OLD.enabled THEN
        NEW.active_since := statement_timestamp();
        NEW.next_run_at := NULL;
        NEW.queued_slot_at := NULL;
        NEW.problem := '';
    ELSIF NEW.next_run_at IS NULL AND OLD.next_run_at IS NOT NULL THEN
        NEW.next_run_at := least(OLD.next_run_at, statement_timestamp());
    END IF;
    IF NEW.tenant_id <> OLD.tenant_id THEN
        NEW.tenant_key := NULL;
    END IF;
    RETURN NEW;
END
$$;
