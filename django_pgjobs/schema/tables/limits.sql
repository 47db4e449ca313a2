-- Concurrency limits and rate limits.
--
-- Workers write the declared values, and operators the overrides. 0 closes a limit.
CREATE TABLE limits (
    name                 text     NOT NULL,
    -- The concurrency limit; null for none.
    at_a_time            integer,
    per_period           integer,
    period               interval NOT NULL DEFAULT '1 minute',
    at_a_time_override   integer,
    per_period_override  integer,

    CONSTRAINT limits_pkey PRIMARY KEY (name),
    CONSTRAINT limits_numbers CHECK (
        least(at_a_time, per_period, at_a_time_override, per_period_override) >= 0
        AND period BETWEEN interval '1 millisecond' AND interval '1000 days'
    )
);

-- Overrides of a limit for one tenant or key.
--
-- Written by operators. They never expire.
CREATE TABLE pgjobs_limit_overrides (
    -- 'limit NAME/KEY'. The key 'tenant 7' also covers that tenant's longer keys, such as 'tenant 7,"a"'.
    gate         text COLLATE "C" NOT NULL,
    -- Null in either column means that this row doesn't override that number.
    concurrency  integer,
    per_period   integer,

    CONSTRAINT pgjobs_limit_overrides_pkey PRIMARY KEY (gate),
    CONSTRAINT pgjobs_limit_overrides_numbers CHECK (least(concurrency, per_period) >= 0)
);

-- The permits that jobs hold.
--
-- Written by workers. A permit counts only while the attempt that took it runs, so it needs no release and can't be
-- released twice. Maintenance and workers delete the stale rows.
CREATE TABLE job_seats (
    gate         text    COLLATE "C" NOT NULL,
    fence_token  bigint  NOT NULL,
    job_id       bigint  NOT NULL,
    cost         integer NOT NULL,

    CONSTRAINT job_seats_pkey PRIMARY KEY (gate, fence_token)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

-- Recent use of limits.
--
-- Written by workers. `total` is a running sum of `cost`, so the use in a period is the difference of two rows.
-- A start that uses up no rate gets a row with a cost of 0, to record whose turn it was, but only while
-- another tenant is waiting.
--
-- Also: a gate that starts with `exhausted` instead of `limit` is a handler's report that the limit is exhausted. Then
-- `used_at` is when it opens again, `total` is the attempt's fencing token, and `cost` is the length of the streak of
-- reports in milliseconds.
CREATE TABLE limit_uses (
    gate         text        COLLATE "C" NOT NULL,
    used_at      timestamptz NOT NULL,
    total        bigint      NOT NULL,
    cost         bigint      NOT NULL,
    -- When the row can be deleted.
    expires_at   timestamptz NOT NULL,
    -- The tenant after which the round robin continues. Null in old rows.
    last_tenant  bigint,

    CONSTRAINT limit_uses_pkey PRIMARY KEY (gate, used_at, total)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX limit_uses_expiry ON limit_uses (expires_at);

-- The jobs that were unblocked at a limit and haven't started yet. A ticket briefly holds permits for its job.
--
-- Written by any process that unblocks jobs; see `unblock_limits`. Admission deletes them.
CREATE UNLOGGED TABLE pgjobs_tickets (
    job_id      bigint      NOT NULL,
    gate        text        COLLATE "C" NOT NULL,
    cost        integer     NOT NULL,
    -- Whether the job's start advances the round robin of tenants.
    has_turn    boolean     NOT NULL,
    -- Until when the permits are held for the job. A limit's tickets expire in the order of their turns.
    expires_at  timestamptz NOT NULL,

    CONSTRAINT pgjobs_tickets_pkey PRIMARY KEY (job_id, gate)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX pgjobs_tickets_gate ON pgjobs_tickets (gate, expires_at);

-- Permits reserved by jobs with several limits that were unblocked and then refused again.
--
-- Written by workers; see `reserve_limits`.
CREATE UNLOGGED TABLE pgjobs_reservations (
    job_id       bigint      NOT NULL,
    -- The limit that refused the job most recently.
    waits_for    text        NOT NULL,
    since        timestamptz NOT NULL,
    -- The job was sent from one limit to another at least twice.
    is_starving  boolean     NOT NULL,
    -- The permits that are reserved at the job's other limits, by gate, and until when; null if there are none.
    costs        jsonb,
    expires_at   timestamptz,

    CONSTRAINT pgjobs_reservations_pkey PRIMARY KEY (job_id)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX pgjobs_reservations_expiry ON pgjobs_reservations (expires_at) WHERE expires_at IS NOT NULL;

-- Circuit breakers: declared values and state.
--
-- Workers write the declared values. Maintenance and operators change the state.
CREATE TABLE breakers (
    name           text        NOT NULL,
    -- In the row for one key of a breaker, such as 'webhooks/"example.com"', the name of the declared
    -- breaker; otherwise null. A key has a row only while its jobs fail. Its job_names is empty, because only
    -- the worker knows a job's key.
    keyed_by       text,
    job_names      text[]      NOT NULL,
    state          text        NOT NULL DEFAULT 'closed',
    reason         text        NOT NULL DEFAULT '',
    changed_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
    changed_by     text        NOT NULL DEFAULT '',
    -- When the breaker last left the closed state. Failed probes don't change it.
    opened_at      timestamptz,
    -- When the next probes are let through; null if an operator must close it.
    retry_at       timestamptz,
    failure_ratio  float8      NOT NULL,
    minimum        integer     NOT NULL,
    period         interval    NOT NULL,
    cooldown       interval    NOT NULL,
    probes         integer     NOT NULL,
    -- The jobs that have failed since the breaker's last success or change of state, and when that outage began.
    streak         bigint[],
    failing_since  timestamptz,
    -- How many rounds of probes have failed since it was last closed.
    failed_probes  integer,

    CONSTRAINT breakers_pkey PRIMARY KEY (name),
    CONSTRAINT breakers_state CHECK (state IN ('closed', 'open', 'half_open')),
    CONSTRAINT breakers_retry_at CHECK (retry_at IS NULL OR state <> 'closed')
);

CREATE TRIGGER breakers_edited BEFORE UPDATE OF state ON breakers
    FOR EACH ROW WHEN (NEW.changed_at <= OLD.changed_at AND (NEW.state = 'closed') <> (NEW.opened_at IS NULL))
    EXECUTE FUNCTION pgjobs_breaker_edited();

-- Claims read this index. It is normally empty.
CREATE INDEX breakers_open ON breakers (name) WHERE state <> 'closed' AND keyed_by IS NULL;

-- For counting the keys of a breaker.
CREATE INDEX breakers_keys ON breakers (keyed_by) WHERE keyed_by IS NOT NULL;

-- Recent outcomes of jobs with a circuit breaker or a retry budget.
--
-- Written by workers.
CREATE UNLOGGED TABLE outcome_counts (
    subject     text        NOT NULL,
    counted_at  timestamptz NOT NULL,
    worker_id   text        NOT NULL,
    successes   integer     NOT NULL,
    failures    integer     NOT NULL,

    CONSTRAINT outcome_counts_pkey PRIMARY KEY (subject, counted_at, worker_id)
);

-- Maintenance uses it to delete the oldest rows.
CREATE INDEX outcome_counts_age ON outcome_counts (counted_at);
