-- 0039_plans: the functions that have changed.
--
-- Locks: no table.

CREATE OR REPLACE FUNCTION enqueue_hook(
    ended_id         bigint,
    ended_status     job_status,
    ended_name       text,
    tenant           bigint,
    ended_arguments  jsonb,
    ended_version    integer,
    ended_meta       jsonb
)
RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    hook job_hooks;
    hook_id bigint;
BEGIN
    SELECT * INTO hook FROM job_hooks WHERE job_hooks.job_name = ended_name;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    hook_id := pgjobs_enqueue(
        hook.hook_name,
        (
            SELECT coalesce(jsonb_object_agg(given.key, given.value), '{}')
            FROM jsonb_each(ended_arguments) AS given
            WHERE hook.arguments IS NULL OR given.key = ANY (hook.arguments)
        ),
        queue => hook.queue_name,
        priority => hook.priority,
        max_attempts => hook.max_attempts,
        tenant => tenant,
        payload_version => least(ended_version, hook.version)
    );
    -- What the request knew, such as the schema of a tenant, holds for the hook too.
    IF ended_meta ?| ARRAY['data', 'language'] THEN
        UPDATE jobs_active AS job
        SET meta = (
            SELECT jsonb_object_agg(given.key, given.value)
            FROM jsonb_each(ended_meta) AS given
            WHERE given.key IN ('data', 'language')
        )
        WHERE job.id = hook_id;
    END IF;
    -- For context.parents.
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants, status)
    VALUES (hook_id, ended_id, false, 'failure', ended_status);
    RETURN hook_id;
END
$$;

CREATE OR REPLACE FUNCTION room_of_limit(asked_gate text, asked_at timestamptz)
RETURNS TABLE (
    seats     bigint,
    uses      bigint,
    -- A job that needs more than there is takes all of it.
    most      integer,
    period    interval,
    total     bigint,
    used_at   timestamptz,
    -- When the oldest use is over that still counts.
    opens_at  timestamptz
)
LANGUAGE sql STABLE AS $$
    SELECT rule.at_a_time - inside.cost,
        rule.per_period - coalesce(last.total - first.total + first.cost, 0),
        greatest(1, least(rule.at_a_time, rule.per_period)),
        rule.period,
        coalesce(last.total, 0),
        last.used_at,
        first.used_at + rule.period
    FROM (
        SELECT coalesce(limits.at_a_time_override, limits.at_a_time) AS at_a_time,
            coalesce(limits.per_period_override, limits.per_period) AS per_period,
            limits.period + least(limits.period / 50, interval '1 s') AS period
        FROM limits
        WHERE limits.name = split_part(substr(asked_gate, 7), '/', 1)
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
        SELECT limit_uses.total,
            limit_uses.used_at
        FROM limit_uses
        WHERE limit_uses.gate = asked_gate
            AND rule.per_period IS NOT NULL
        ORDER BY limit_uses.used_at DESC, limit_uses.total DESC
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
$$;

CREATE OR REPLACE FUNCTION pgjobs_read_members(batch bigint, with_successes boolean) RETURNS SETOF jobs_completed
LANGUAGE plpgsql STABLE STRICT ROWS 10 SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY SELECT * FROM jobs_completed WHERE batch_id = batch AND (with_successes OR status > 'completed');
END
$$;

CREATE OR REPLACE FUNCTION pgjobs_schedule_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF (NEW.cron_expression, NEW.timezone) <> (OLD.cron_expression, OLD.timezone) OR NEW.enabled AND NOT OLD.enabled THEN
        NEW.active_since := statement_timestamp();
        NEW.next_run_at := NULL;
        NEW.queued_slot_at := NULL;
        NEW.problem := '';
    ELSIF NEW.next_run_at IS NULL AND OLD.next_run_at IS NOT NULL THEN
        -- The writer asks for a check now. Null would mean that one has been due since active_since.
        NEW.next_run_at := least(OLD.next_run_at, statement_timestamp());
    END IF;
    RETURN NEW;
END
$$;

CREATE OR REPLACE FUNCTION pgjobs_periods_to_search(ids bigint[], pass text)
RETURNS TABLE (since timestamptz, until timestamptz) LANGUAGE plpgsql STABLE AS $$
DECLARE
    today timestamptz := date_trunc('day', statement_timestamp(), 'UTC');
BEGIN
    IF pass = 'today' THEN
        RETURN QUERY SELECT today, today + interval '24 hours';
    ELSIF pass = 'hints' AND has_table_privilege('pgjobs_id_ranges', 'SELECT') THEN
        RETURN QUERY SELECT DISTINCT starts_at, ends_at
        FROM unnest(ids) AS id
        JOIN pgjobs_id_ranges ON first_id IS NOT NULL AND numrange(first_id, last_id, '[]') @> id::numeric
        ORDER BY starts_at;
    ELSIF pass = 'everything' THEN
        RETURN QUERY SELECT bound, lead(bound, 1, 'infinity') OVER (ORDER BY bound)
        FROM (
            SELECT today - days * interval '24 hours'
            FROM generate_series(1, (SELECT count(*) FROM pg_inherits WHERE inhparent = 'jobs_completed'::regclass), 30) AS days
            UNION ALL
            SELECT '-infinity'
        ) AS bounds (bound)
        ORDER BY bound DESC;
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION pgjobs_close_batch(batch bigint) RETURNS boolean LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM FROM job_batches WHERE id = batch FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN NOT EXISTS (SELECT FROM job_batches WHERE id = batch);
    END IF;
    -- The caller would not see how a member has ended since its statement began.
    IF (SELECT id FROM jobs_active WHERE batch_id = batch ORDER BY id LIMIT 1) IS NOT NULL OR EXISTS (
        SELECT FROM jobs_completed
        WHERE batch_id = batch AND completed_at BETWEEN statement_timestamp() AND clock_timestamp()
    ) THEN
        RETURN false;
    END IF;
    UPDATE job_batches SET is_closed = true WHERE id = batch;
    RETURN true;
END
$$;
