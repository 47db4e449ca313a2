-- 0001_squashed_0054: creates the schema in a new database. Written by `make schema`.
--
-- The files in django_pgjobs/schema/ describe each object.

CREATE TYPE job_status AS ENUM (
    'scheduled',  -- not due yet
    'failed',     -- waiting for a retry
    'retryable',  -- snoozed or requeued, without counting the attempt
    'blocked',    -- waiting at the gate in held_by
    'pending',    -- may be claimed now
    'running',    -- owned by a worker under a lease
    'completed',  -- succeeded
    'dead',       -- failed permanently
    'cancelled'   -- cancelled or expired
);

CREATE SEQUENCE jobs_id AS bigint NO CYCLE CACHE 1;

CREATE SEQUENCE jobs_fence AS bigint NO CYCLE CACHE 1;

CREATE SEQUENCE jobs_place AS bigint START 1099511627776 NO CYCLE CACHE 1;

CREATE SEQUENCE jobs_epoch AS bigint NO CYCLE CACHE 1;
CREATE SEQUENCE jobs_epoch_low AS bigint NO CYCLE CACHE 1;

CREATE SEQUENCE jobs_running_epoch AS bigint NO CYCLE CACHE 1;
CREATE SEQUENCE jobs_running_epoch_low AS bigint NO CYCLE CACHE 1;

CREATE SEQUENCE jobs_floors AS bigint NO CYCLE CACHE 1;

CREATE SEQUENCE jobs_waiting_floor AS bigint NO CYCLE CACHE 1;

CREATE FUNCTION check_job(
    status            job_status,
    parts_of_lease    integer,
    attempt           integer,
    max_attempts      integer,
    claims            integer,
    generation        integer,
    priority_worth    bigint,
    cancel_requested  boolean,
    progress          jsonb,
    held_by           text,
    job_name          text,
    queue_name        text,
    idempotency_key   text,
    group_key         text
)
RETURNS boolean
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    broken text := CASE
        -- A final row belongs to jobs_completed.
        WHEN status >= 'completed' THEN 'jobs_active_status'
        -- A lease if and only if running.
        WHEN parts_of_lease <> CASE WHEN status = 'running' THEN 4 ELSE 0 END THEN 'jobs_active_lease'
        WHEN max_attempts NOT BETWEEN 1 AND 10000 THEN 'jobs_active_max_attempts'
        -- A row that is not running has an attempt left, so a claim can always count one and no single row
        -- can fail a whole batch.
        WHEN attempt NOT BETWEEN 0 AND max_attempts - (status <> 'running')::integer THEN 'jobs_active_attempt'
        WHEN claims < attempt OR generation < 0 THEN 'jobs_active_claims'
        WHEN priority_worth NOT BETWEEN 1 AND 70368744177664 THEN 'jobs_active_priority_worth'
        WHEN cancel_requested AND status <> 'running' THEN 'jobs_active_cancel'
        WHEN progress IS NOT NULL AND status <> 'running' THEN 'jobs_active_progress'
        WHEN held_by IS NOT NULL AND status <> 'blocked' THEN 'jobs_active_held'
        WHEN octet_length(job_name) NOT BETWEEN 1 AND 255
            OR octet_length(queue_name) NOT BETWEEN 1 AND 63
            OR idempotency_key IS NOT NULL AND octet_length(idempotency_key) NOT BETWEEN 1 AND 255
            OR group_key IS NOT NULL AND octet_length(group_key) NOT BETWEEN 1 AND 255 THEN 'jobs_active_names'
    END;
BEGIN
    IF broken IS NULL THEN
        RETURN true;
    END IF;
    RAISE check_violation USING
        MESSAGE = format('new row for relation "jobs_active" violates check constraint "%s"', broken),
        TABLE = 'jobs_active',
        CONSTRAINT = broken;
END
$$;

CREATE FUNCTION give_place() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF NEW.place <= pg_sequence_last_value('jobs_place') THEN
        UPDATE job_places
        SET place = nextval('jobs_place')
        WHERE job_places.gate = NEW.gate
            AND job_places.place = NEW.place;
    END IF;
    RETURN NULL;
END
$$;

CREATE FUNCTION pgjobs_breaker_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.changed_at := CASE WHEN NEW.state = OLD.state THEN OLD.changed_at ELSE statement_timestamp() END;
    IF NEW.state = 'closed' THEN
        NEW.opened_at := NULL;
        NEW.retry_at := NULL;
    ELSE
        NEW.opened_at := coalesce(OLD.opened_at, NEW.changed_at);
    END IF;
    RETURN NEW;
END
$$;

CREATE FUNCTION pgjobs_debounce_last() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    due timestamptz := interval '1 millisecond' + (
        SELECT max((SELECT scheduled_at FROM jobs_active WHERE id = place.job_id AND started_at IS NULL))
        FROM job_places AS place
        WHERE place.gate = NEW.gate AND place.job_id <> NEW.job_id
    );
BEGIN
    UPDATE jobs_active
    SET scheduled_at = due,
        expires_at = expires_at + (due - scheduled_at),
        status = CASE WHEN due > clock_timestamp() THEN 'scheduled' ELSE status END
    WHERE id = NEW.job_id AND status IN ('scheduled', 'pending') AND scheduled_at < due;
    RETURN NULL;
END
$$;

CREATE FUNCTION pgjobs_declaration_replaced() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.tenant_by := NULL;
    RETURN NEW;
END
$$;

CREATE FUNCTION pgjobs_member_ended() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- pg_restore has an empty search path. It restores the mark with the batch.
    IF to_regclass('job_batches') IS NULL THEN
        RETURN NULL;
    END IF;
    IF (SELECT is_chronological AND NEW.completed_at < (job_batches.created_at - interval '1 hour') FROM job_batches WHERE id = NEW.batch_id) THEN
        UPDATE job_batches SET is_chronological = false WHERE id = NEW.batch_id;
    END IF;
    RETURN NULL;
END
$$;

CREATE FUNCTION pgjobs_queue_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.paused THEN
        NEW.paused_at := coalesce(OLD.paused_at, statement_timestamp());
    ELSE
        NEW.paused_at := NULL;
        NEW.paused_until := NULL;
        NEW.paused_by := '';
        NEW.pause_reason := '';
    END IF;
    RETURN NEW;
END
$$;

CREATE FUNCTION pgjobs_quota_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.pending_jobs := NULL;
    NEW.counted_at := NULL;
    NEW.backlog := NULL;
    NEW.backlog_counted_at := NULL;
    RETURN NEW;
END
$$;

CREATE FUNCTION pgjobs_schedule_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF (NEW.cron_expression, NEW.timezone) <> (OLD.cron_expression, OLD.timezone) OR NEW.enabled AND NOT OLD.enabled THEN
        NEW.active_since := statement_timestamp();
        NEW.next_run_at := NULL;
        NEW.queued_slot_at := NULL;
        NEW.problem := '';
    ELSIF NEW.next_run_at IS NULL AND OLD.next_run_at IS NOT NULL THEN
        NEW.next_run_at := least(OLD.next_run_at, statement_timestamp());
    END IF;
    IF (NEW.start_at, NEW.end_at) IS DISTINCT FROM (OLD.start_at, OLD.end_at) THEN
        IF OLD.start_at > statement_timestamp() OR OLD.end_at < statement_timestamp() THEN
            NEW.active_since := statement_timestamp();
        ELSE
            NEW.active_since := greatest(NEW.active_since, OLD.start_at - interval '1 microsecond');
        END IF;
        NEW.next_run_at := least(NEW.next_run_at, statement_timestamp());
    END IF;
    IF NEW.tenant_id <> OLD.tenant_id THEN
        NEW.tenant_key := NULL;
    END IF;
    RETURN NEW;
END
$$;

CREATE FUNCTION pgjobs_tenant_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.max_concurrent_jobs = 0 THEN
        NEW.cap_after_pause := OLD.max_concurrent_jobs;
    ELSE
        NEW.cap_after_pause := NULL;
        NEW.paused_until := NULL;
    END IF;
    RETURN NEW;
END
$$;

CREATE FUNCTION refuse_to_change_log() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- Only a person's data can be taken out of an entry: see erase_text.
    IF TG_OP = 'UPDATE'
        AND NEW.details = '{"erased": true}'
        AND NEW.reason = ''
        AND NEW.subject IN (OLD.subject, '')
        AND to_jsonb(NEW) - ARRAY['details', 'reason', 'subject']
            = to_jsonb(OLD) - ARRAY['details', 'reason', 'subject']
    THEN
        RETURN NEW;
    END IF;
    RAISE EXCEPTION 'Entries of admin_audit_log are never changed or deleted.'
        USING ERRCODE = 'insufficient_privilege';
END
$$;

CREATE FUNCTION wait_for_claim() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1784897904, (NEW.tenant_id & 4095)::integer);
    RETURN NULL;
END
$$;

CREATE TABLE admin_audit_log (
    id        bigint      GENERATED BY DEFAULT AS IDENTITY,
    acted_at  timestamptz NOT NULL DEFAULT now(),
    actor     text        NOT NULL,
    origin    text        NOT NULL DEFAULT '',
    act       text        NOT NULL,
    subject   text        NOT NULL,
    jobs      integer,
    tenants   bigint[],
    reason    text        NOT NULL DEFAULT '',
    details   jsonb       NOT NULL DEFAULT '{}',
    part_of   bigint,

    CONSTRAINT admin_audit_log_pkey PRIMARY KEY (id)
);

CREATE INDEX admin_audit_log_requests ON admin_audit_log (id) WHERE part_of IS NULL;

CREATE INDEX admin_audit_log_actor ON admin_audit_log (actor, id);

CREATE INDEX admin_audit_log_subject ON admin_audit_log (subject, id);

CREATE TRIGGER admin_audit_log_is_append_only
    BEFORE DELETE ON admin_audit_log
    FOR EACH ROW EXECUTE FUNCTION refuse_to_change_log();

CREATE TRIGGER admin_audit_log_is_unchanged
    BEFORE UPDATE ON admin_audit_log
    FOR EACH ROW WHEN (NEW IS DISTINCT FROM OLD) EXECUTE FUNCTION refuse_to_change_log();

CREATE TABLE bulk_acts (
    id          bigint      NOT NULL,
    act         text        NOT NULL,
    asked_at    timestamptz NOT NULL DEFAULT statement_timestamp(),
    asked_by    text        NOT NULL,
    reason      text        NOT NULL,
    wanted      jsonb       NOT NULL,
    options     jsonb       NOT NULL DEFAULT '{}',
    tenants     bigint[],
    rate        float8,
    trial       integer     NOT NULL DEFAULT 0,
    tolerance   float8,
    total       integer     NOT NULL,
    until_id    bigint      NOT NULL,
    after_id    bigint      NOT NULL DEFAULT 0,
    done        integer     NOT NULL DEFAULT 0,
    skipped     integer     NOT NULL DEFAULT 0,
    watched     bigint[]    NOT NULL DEFAULT '{}',
    stepped_at  timestamptz NOT NULL DEFAULT statement_timestamp(),
    ended_at    timestamptz,
    stopped     jsonb       NOT NULL DEFAULT '{}',

    CONSTRAINT bulk_acts_pkey PRIMARY KEY (id),
    CONSTRAINT bulk_acts_pace CHECK (rate > 0 AND trial >= 0 AND tolerance BETWEEN 0 AND 1)
) WITH (fillfactor = 50);

CREATE INDEX bulk_acts_unfinished ON bulk_acts (id) WHERE ended_at IS NULL;

CREATE TABLE pgjobs_form_posts (
    digest     text        NOT NULL,
    posted_at  timestamptz NOT NULL,
    result     bytea,

    CONSTRAINT pgjobs_form_posts_pkey PRIMARY KEY (digest)
);

CREATE TABLE muted_errors (
    fingerprint  text        NOT NULL,
    muted_at     timestamptz NOT NULL,
    muted_by     text        NOT NULL,
    release      text        NOT NULL,
    jobs         integer     NOT NULL,

    CONSTRAINT muted_errors_pkey PRIMARY KEY (fingerprint)
);

CREATE TABLE pgjobs_celery_results (
    key         text        NOT NULL,
    is_success  boolean     NOT NULL,
    result      bytea       NOT NULL,
    expires_at  timestamptz,

    CONSTRAINT pgjobs_celery_results_pkey PRIMARY KEY (key)
);

CREATE INDEX pgjobs_celery_results_expiry ON pgjobs_celery_results (expires_at);

CREATE TABLE pgjobs_celery_chords (
    group_id    text        NOT NULL,
    size        integer,
    returned    integer     NOT NULL DEFAULT 0,
    expires_at  timestamptz,

    CONSTRAINT pgjobs_celery_chords_pkey PRIMARY KEY (group_id)
);

CREATE TABLE pgjobs_celery_chord_parts (
    group_id     text    NOT NULL,
    task_id      text    NOT NULL,
    is_addition  boolean NOT NULL,
    position     integer,
    is_success   boolean NOT NULL,
    result       bytea   NOT NULL,

    CONSTRAINT pgjobs_celery_chord_parts_pkey PRIMARY KEY (group_id, is_addition, task_id)
);

CREATE TABLE pgjobs_celery_revocations (
    key         text        NOT NULL,
    revoked_at  timestamptz NOT NULL,

    CONSTRAINT pgjobs_celery_revocations_pkey PRIMARY KEY (key)
);

CREATE INDEX pgjobs_celery_revocations_age ON pgjobs_celery_revocations (revoked_at);

CREATE UNLOGGED TABLE pgjobs_celery_bus (
    exchange        text        NOT NULL,
    transaction_id  bigint      NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
    position        integer     NOT NULL,
    routing_key     text        NOT NULL,
    sender          text        NOT NULL DEFAULT current_user,
    sent_at         timestamptz NOT NULL DEFAULT statement_timestamp(),
    payload         text        NOT NULL,

    CONSTRAINT pgjobs_celery_bus_pkey PRIMARY KEY (exchange, transaction_id, position)
);

CREATE INDEX pgjobs_celery_bus_age ON pgjobs_celery_bus (sent_at);

CREATE TABLE job_dependencies (
    job_id       bigint     NOT NULL,
    parent_id    bigint     NOT NULL,
    is_batch     boolean    NOT NULL,
    wants        text       NOT NULL,
    status       job_status,
    result       jsonb,
    fingerprint  text,
    parent_name  text,

    CONSTRAINT job_dependencies_pkey PRIMARY KEY (job_id, parent_id),
    CONSTRAINT job_dependencies_wants CHECK (wants IN ('success', 'failure', 'end'))
);

CREATE INDEX job_dependencies_parent ON job_dependencies (parent_id);

CREATE TABLE job_batches (
    id          bigint      NOT NULL DEFAULT nextval('jobs_id'),
    name        text        NOT NULL DEFAULT '',
    created_at  timestamptz NOT NULL DEFAULT statement_timestamp(),
    outsiders   jsonb       NOT NULL DEFAULT '[]',
    purged      integer     NOT NULL DEFAULT 0,
    is_closed   boolean     NOT NULL DEFAULT false,
    is_chronological  boolean DEFAULT true,
    cancelled_at      timestamptz,
    cancelled_tenants bigint[],

    CONSTRAINT job_batches_pkey PRIMARY KEY (id)
);

CREATE TABLE pgjobs_batch_outcomes (
    batch_id     bigint     NOT NULL,
    job_id       bigint     NOT NULL,
    status       job_status NOT NULL,
    job_name     text       NOT NULL,
    result       jsonb,
    fingerprint  text,
    completed_at timestamptz,

    CONSTRAINT pgjobs_batch_outcomes_pkey PRIMARY KEY (batch_id, job_id)
);

CREATE UNLOGGED TABLE pgjobs_gate_changes (
    gate  text COLLATE "C" NOT NULL
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE TABLE kept_epochs (
    epoch  bigint NOT NULL,

    CONSTRAINT kept_epochs_pkey PRIMARY KEY (epoch)
);

CREATE TABLE claim_floors (
    generation   bigint NOT NULL,
    epoch        bigint NOT NULL,
    tenant_id    bigint NOT NULL,
    claim_order  bigint NOT NULL,
    job_id       bigint NOT NULL,
    queue_name   text   NOT NULL,

    CONSTRAINT claim_floors_pkey PRIMARY KEY (generation, epoch, queue_name, tenant_id)
);

CREATE TABLE jobs_active (
    id                 bigint      NOT NULL DEFAULT nextval('jobs_id'),
    tenant_id          bigint      NOT NULL DEFAULT 0,
    epoch              bigint      NOT NULL,
    fence_token        bigint,
    created_at         timestamptz NOT NULL,
    scheduled_at       timestamptz NOT NULL,
    expires_at         timestamptz,
    started_at         timestamptz,
    locked_at          timestamptz,
    lease_expires      timestamptz,
    status             job_status  NOT NULL,
    attempt            integer     NOT NULL DEFAULT 0,
    max_attempts       integer     NOT NULL DEFAULT 3,
    claims             integer     NOT NULL DEFAULT 0,
    generation         integer     NOT NULL DEFAULT 0,
    priority_worth     bigint      NOT NULL DEFAULT 70368744177664,
    claim_order        bigint      NOT NULL GENERATED ALWAYS AS (
        (date_part('epoch', scheduled_at - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint
        - priority * priority_worth
    ) STORED,
    priority           smallint    NOT NULL DEFAULT 0,
    payload_version    smallint    NOT NULL DEFAULT 1,
    losses             smallint    NOT NULL DEFAULT 0,
    cancel_requested   boolean     NOT NULL DEFAULT false,
    cancel_reason      text,
    is_probe           boolean     NOT NULL DEFAULT false,
    job_name           text        NOT NULL,
    queue_name         text        NOT NULL DEFAULT 'default',
    locked_by          text,
    idempotency_key    text,
    group_key          text,
    batch_id           bigint,
    held_by            text        COLLATE "C",
    held_cost          integer,
    payload            jsonb       NOT NULL DEFAULT '{}',
    meta               jsonb,
    progress           jsonb,
    inspect_until      timestamptz,
    inspection         jsonb,
    advanced_at        timestamptz,
    cancel_end_reason  text,
    cancel_cause_id    bigint,
    baseline           double precision,
    baseline_at        timestamptz,

    CONSTRAINT jobs_active_pkey PRIMARY KEY (id),
    CONSTRAINT jobs_active_rules CHECK (
        check_job(
            status, num_nonnulls(fence_token, locked_by, locked_at, lease_expires),
            attempt, max_attempts, claims, generation, priority_worth, cancel_requested, progress, held_by,
            job_name, queue_name, idempotency_key, group_key
        )
    )
) WITH (
    fillfactor = 70,
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_insert_scale_factor = 0.0,
    autovacuum_vacuum_insert_threshold = 50000,
    autovacuum_vacuum_cost_delay = 0,
    autovacuum_analyze_scale_factor = 0.0,
    autovacuum_analyze_threshold = 20000
);

CREATE INDEX jobs_active_claim ON jobs_active
    (epoch, queue_name, tenant_id, claim_order, id)
    WHERE status = 'pending';

CREATE INDEX jobs_active_names ON jobs_active
    (epoch, queue_name, tenant_id, job_name, claim_order, id)
    WHERE (status = 'pending') IS TRUE;

CREATE INDEX jobs_active_running ON jobs_active
    (epoch, tenant_id, queue_name)
    WHERE locked_at IS NOT NULL;

CREATE INDEX jobs_active_waiting ON jobs_active (scheduled_at)
    WHERE status IN ('scheduled', 'failed', 'retryable');

CREATE INDEX jobs_active_expiry ON jobs_active (expires_at)
    WHERE expires_at IS NOT NULL;

CREATE UNIQUE INDEX jobs_active_idempotency ON jobs_active
    (tenant_id, job_name, idempotency_key)
    WHERE idempotency_key IS NOT NULL;

CREATE INDEX jobs_active_held_by ON jobs_active (held_by, (max_attempts = 1), claims, id)
    WHERE held_by IS NOT NULL;

CREATE INDEX jobs_active_lines ON jobs_active (held_by, tenant_id, claim_order, id)
    WHERE held_by IS NOT NULL;

CREATE INDEX jobs_active_line_names ON jobs_active (coalesce(held_by, ''), tenant_id, job_name, claim_order, id)
    WHERE starts_with(held_by, 'limit ');

CREATE INDEX jobs_active_mail ON jobs_active (job_name, coalesce(held_by, ''), tenant_id, claim_order, id)
    WHERE job_name IN ('django_pgjobs.mail.send_email', 'django_pgjobs.mail.send_bulk_email');

CREATE INDEX jobs_active_batch ON jobs_active (batch_id, id) WHERE batch_id IS NOT NULL;

CREATE INDEX jobs_active_celery_task ON jobs_active ((meta ->> 'celery'))
WHERE meta ->> 'celery' IS NOT NULL;

CREATE TABLE jobs_completed (
    id               bigint      NOT NULL,
    tenant_id        bigint      NOT NULL,
    fence_token      bigint,
    created_at       timestamptz NOT NULL,
    scheduled_at     timestamptz NOT NULL,
    expires_at       timestamptz,
    started_at       timestamptz,
    locked_at        timestamptz,
    completed_at     timestamptz NOT NULL,
    status           job_status  NOT NULL,
    attempt          integer     NOT NULL,
    max_attempts     integer     NOT NULL,
    claims           integer     NOT NULL,
    generation       integer     NOT NULL,
    priority         smallint    NOT NULL,
    payload_version  smallint    NOT NULL,
    job_name         text        NOT NULL,
    queue_name       text        NOT NULL,
    locked_by        text,
    idempotency_key  text,
    group_key        text,
    batch_id         bigint,
    error_class      text,
    error_message    text,
    fingerprint      text,
    payload          jsonb       NOT NULL,
    result           jsonb,
    log              text,
    meta             jsonb,
    end_reason       text,
    cause_id         bigint,
    cause_gate       text,

    CONSTRAINT jobs_completed_pkey PRIMARY KEY (id, completed_at),
    CONSTRAINT jobs_completed_status CHECK (status >= 'completed')
) PARTITION BY RANGE (completed_at);

CREATE INDEX jobs_completed_job ON jobs_completed (job_name, id);

CREATE INDEX jobs_completed_queue ON jobs_completed (queue_name, id);

CREATE INDEX jobs_completed_tenant ON jobs_completed (tenant_id, id) WHERE tenant_id <> 0;

CREATE INDEX jobs_completed_unsuccessful ON jobs_completed (status, id) WHERE status > 'completed';

CREATE INDEX jobs_completed_batch ON jobs_completed (batch_id, id) INCLUDE (status, completed_at)
    WHERE batch_id IS NOT NULL;

CREATE INDEX jobs_completed_fingerprint ON jobs_completed (fingerprint, id) INCLUDE (status, completed_at)
    WHERE fingerprint IS NOT NULL;

CREATE TRIGGER jobs_completed_member_ended AFTER INSERT OR UPDATE OF completed_at, batch_id ON jobs_completed
    FOR EACH ROW WHEN (NEW.batch_id <> NEW.id) EXECUTE FUNCTION pgjobs_member_ended();

CREATE TABLE jobs_completed_default PARTITION OF jobs_completed DEFAULT;

CREATE TABLE job_attempts (
    job_id         bigint      NOT NULL,
    tenant_id      bigint      NOT NULL,
    fence_token    bigint      NOT NULL,
    started_at     timestamptz NOT NULL,
    finished_at    timestamptz NOT NULL,
    claim          integer     NOT NULL,
    generation     integer     NOT NULL,
    attempt        integer     NOT NULL,
    job_name       text        NOT NULL,
    queue_name     text        NOT NULL,
    worker_id      text        NOT NULL,
    outcome        text        NOT NULL,
    error_class    text,
    error_message  text,
    traceback      text,
    fingerprint    text,
    release        text        NOT NULL DEFAULT '',
    log            text,

    CONSTRAINT job_attempts_pkey PRIMARY KEY (job_id, claim, finished_at),
    CONSTRAINT job_attempts_outcome CHECK (
        outcome IN ('failed', 'timeout', 'lost', 'snoozed', 'released', 'cancelled')
    )
) PARTITION BY RANGE (finished_at);

CREATE INDEX job_attempts_fingerprint ON job_attempts (fingerprint, finished_at) INCLUDE (tenant_id)
    WHERE fingerprint IS NOT NULL;

CREATE INDEX job_attempts_lost ON job_attempts (worker_id) WHERE outcome = 'lost';

CREATE TABLE job_attempts_default PARTITION OF job_attempts DEFAULT;

CREATE TABLE pgjobs_declarations (
    job_name         text  NOT NULL,
    queue_name       text,
    priority         smallint,
    max_attempts     integer,
    payload_version  smallint,
    unique_for       interval,
    unique_by        text[],
    group_by         text[],
    key_defaults     jsonb NOT NULL,
    tenant_by        text,

    CONSTRAINT pgjobs_declarations_pkey PRIMARY KEY (job_name)
);

CREATE TRIGGER pgjobs_declarations_replaced BEFORE UPDATE OF key_defaults ON pgjobs_declarations
    FOR EACH ROW EXECUTE FUNCTION pgjobs_declaration_replaced();

GRANT SELECT ON pgjobs_declarations TO PUBLIC;

CREATE TABLE job_hooks (
    job_name      text     NOT NULL,
    hook_name     text     NOT NULL,
    arguments     text[],
    queue_name    text     NOT NULL,
    priority      smallint NOT NULL,
    max_attempts  integer  NOT NULL,
    version       smallint NOT NULL DEFAULT 1,

    CONSTRAINT job_hooks_pkey PRIMARY KEY (job_name)
);

CREATE TABLE job_keys (
    tenant_id        bigint      NOT NULL,
    job_name         text        NOT NULL,
    idempotency_key  text        NOT NULL,
    job_id           bigint      NOT NULL,
    taken_at         timestamptz NOT NULL,
    expires_at       timestamptz NOT NULL,

    CONSTRAINT job_keys_pkey PRIMARY KEY (tenant_id, job_name, idempotency_key)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX job_keys_expiry ON job_keys (expires_at);

CREATE TABLE job_places (
    gate    text   COLLATE "C" NOT NULL,
    place   bigint NOT NULL DEFAULT nextval('jobs_place'),
    job_id  bigint NOT NULL,

    CONSTRAINT job_places_pkey PRIMARY KEY (gate, place)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE CONSTRAINT TRIGGER job_places_given AFTER INSERT ON job_places
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.place >= 1099511627776)
    EXECUTE FUNCTION give_place();

CREATE CONSTRAINT TRIGGER job_places_debounced AFTER INSERT ON job_places
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (starts_with(NEW.gate, 'debounce '))
    EXECUTE FUNCTION pgjobs_debounce_last();

CREATE TABLE limits (
    name                 text     NOT NULL,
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

CREATE TABLE pgjobs_limit_overrides (
    gate         text COLLATE "C" NOT NULL,
    concurrency  integer,
    per_period   integer,

    CONSTRAINT pgjobs_limit_overrides_pkey PRIMARY KEY (gate),
    CONSTRAINT pgjobs_limit_overrides_numbers CHECK (least(concurrency, per_period) >= 0)
);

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

CREATE TABLE limit_uses (
    gate         text        COLLATE "C" NOT NULL,
    used_at      timestamptz NOT NULL,
    total        bigint      NOT NULL,
    cost         bigint      NOT NULL,
    expires_at   timestamptz NOT NULL,
    last_tenant  bigint,

    CONSTRAINT limit_uses_pkey PRIMARY KEY (gate, used_at, total)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX limit_uses_expiry ON limit_uses (expires_at);

CREATE UNLOGGED TABLE pgjobs_tickets (
    job_id      bigint      NOT NULL,
    gate        text        COLLATE "C" NOT NULL,
    cost        integer     NOT NULL,
    has_turn    boolean     NOT NULL,
    expires_at  timestamptz NOT NULL,

    CONSTRAINT pgjobs_tickets_pkey PRIMARY KEY (job_id, gate)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX pgjobs_tickets_gate ON pgjobs_tickets (gate, expires_at);

CREATE UNLOGGED TABLE pgjobs_reservations (
    job_id       bigint      NOT NULL,
    waits_for    text        NOT NULL,
    since        timestamptz NOT NULL,
    is_starving  boolean     NOT NULL,
    costs        jsonb,
    expires_at   timestamptz,

    CONSTRAINT pgjobs_reservations_pkey PRIMARY KEY (job_id)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX pgjobs_reservations_expiry ON pgjobs_reservations (expires_at) WHERE expires_at IS NOT NULL;

CREATE TABLE breakers (
    name           text        NOT NULL,
    keyed_by       text,
    job_names      text[]      NOT NULL,
    state          text        NOT NULL DEFAULT 'closed',
    reason         text        NOT NULL DEFAULT '',
    changed_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
    changed_by     text        NOT NULL DEFAULT '',
    opened_at      timestamptz,
    retry_at       timestamptz,
    failure_ratio  float8      NOT NULL,
    minimum        integer     NOT NULL,
    period         interval    NOT NULL,
    cooldown       interval    NOT NULL,
    probes         integer     NOT NULL,
    streak         bigint[],
    failing_since  timestamptz,
    failed_probes  integer,

    CONSTRAINT breakers_pkey PRIMARY KEY (name),
    CONSTRAINT breakers_state CHECK (state IN ('closed', 'open', 'half_open')),
    CONSTRAINT breakers_retry_at CHECK (retry_at IS NULL OR state <> 'closed')
);

CREATE TRIGGER breakers_edited BEFORE UPDATE OF state ON breakers
    FOR EACH ROW WHEN (NEW.changed_at <= OLD.changed_at AND (NEW.state = 'closed') <> (NEW.opened_at IS NULL))
    EXECUTE FUNCTION pgjobs_breaker_edited();

CREATE INDEX breakers_open ON breakers (name) WHERE state <> 'closed' AND keyed_by IS NULL;

CREATE INDEX breakers_keys ON breakers (keyed_by) WHERE keyed_by IS NOT NULL;

CREATE UNLOGGED TABLE outcome_counts (
    subject     text        NOT NULL,
    counted_at  timestamptz NOT NULL,
    worker_id   text        NOT NULL,
    successes   integer     NOT NULL,
    failures    integer     NOT NULL,

    CONSTRAINT outcome_counts_pkey PRIMARY KEY (subject, counted_at, worker_id)
);

CREATE INDEX outcome_counts_age ON outcome_counts (counted_at);

CREATE TABLE pgjobs_alerts (
    id          smallint    NOT NULL DEFAULT 1,
    watcher_id  text        NOT NULL,
    expires_at  timestamptz NOT NULL,
    state       jsonb       NOT NULL DEFAULT '{}',

    CONSTRAINT pgjobs_alerts_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_alerts_id CHECK (id = 1)
);

CREATE UNLOGGED TABLE queue_minutes (
    minute      timestamptz NOT NULL,
    queue_name  text        NOT NULL,
    completed   integer     NOT NULL DEFAULT 0,
    failed      integer     NOT NULL DEFAULT 0,
    dead        integer     NOT NULL DEFAULT 0,
    started     integer     NOT NULL DEFAULT 0,
    pending     integer,

    CONSTRAINT queue_minutes_pkey PRIMARY KEY (minute, queue_name)
);

CREATE UNLOGGED TABLE pgjobs_job_periods (
    job_name      text        NOT NULL,
    period        timestamptz NOT NULL,
    release       text        NOT NULL,
    first_seen    timestamptz NOT NULL,
    completed     bigint      NOT NULL,
    failed        bigint      NOT NULL,
    dead          bigint      NOT NULL,
    microseconds  bigint      NOT NULL,

    CONSTRAINT pgjobs_job_periods_pkey PRIMARY KEY (job_name, period, release)
);

CREATE TABLE pgjobs_run_times (
    job_name      text        NOT NULL,
    job_id        bigint      NOT NULL,
    started_at    timestamptz,
    locked_at     timestamptz,
    completed_at  timestamptz NOT NULL,

    CONSTRAINT pgjobs_run_times_pkey PRIMARY KEY (job_name, job_id)
);

CREATE TABLE pgjobs_recoveries (
    failed_id     bigint      NOT NULL,
    job_id        bigint      NOT NULL,
    completed_at  timestamptz NOT NULL,

    CONSTRAINT pgjobs_recoveries_pkey PRIMARY KEY (failed_id, job_id)
);

CREATE TABLE job_statistics (
    id            bigint GENERATED BY DEFAULT AS IDENTITY,
    kind          text   NOT NULL,
    queue_name    text   NOT NULL,
    job_name      text   NOT NULL,
    bound         float8 NOT NULL,
    count         bigint NOT NULL,
    microseconds  bigint NOT NULL,

    CONSTRAINT job_statistics_pkey PRIMARY KEY (id)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE UNLOGGED TABLE job_workers (
    worker_id           text        NOT NULL,
    hostname            text        NOT NULL,
    pid                 integer     NOT NULL,
    queues              text[]      NOT NULL,
    concurrency         integer     NOT NULL,
    running             integer     NOT NULL DEFAULT 0,
    slots               jsonb       NOT NULL DEFAULT '{}',
    started_at          timestamptz NOT NULL,
    heartbeat_at        timestamptz NOT NULL,
    channel             text,
    idle_queues         text[]      NOT NULL DEFAULT '{}',
    idle_since          timestamptz,
    release             text        NOT NULL DEFAULT '',
    memory_bytes        bigint      NOT NULL DEFAULT 0,
    is_draining         boolean     NOT NULL DEFAULT false,
    schedule_owner      text,
    unsynced_schedules  text[],
    unsynced_since      timestamptz,
    is_stopping         boolean     NOT NULL DEFAULT false,

    CONSTRAINT job_workers_pkey PRIMARY KEY (worker_id),
    CONSTRAINT job_workers_channel CHECK (octet_length(channel) BETWEEN 1 AND 63),
    CONSTRAINT job_workers_idle CHECK ((idle_since IS NULL) = (idle_queues = '{}'))
) WITH (fillfactor = 50);

CREATE UNLOGGED TABLE maintenance_leader (
    name        text        NOT NULL,
    leader_id   text        NOT NULL,
    expires_at  timestamptz NOT NULL,

    CONSTRAINT maintenance_leader_pkey PRIMARY KEY (name)
);

CREATE TABLE pgjobs_maintenance (
    id                smallint    NOT NULL DEFAULT 1,
    stand_in_since    timestamptz,
    stand_in_seen_at  timestamptz,
    files_swept_at    timestamptz,

    CONSTRAINT pgjobs_maintenance_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_maintenance_id CHECK (id = 1)
);

CREATE UNLOGGED TABLE database_state (
    id       smallint    NOT NULL DEFAULT 1,
    read_at  timestamptz NOT NULL,
    facts    jsonb       NOT NULL,

    CONSTRAINT database_state_pkey PRIMARY KEY (id),
    CONSTRAINT database_state_id CHECK (id = 1)
);

CREATE TABLE pgjobs_id_ranges (
    part         integer     NOT NULL,
    starts_at    timestamptz NOT NULL,
    ends_at      timestamptz NOT NULL,
    measured_at  timestamptz NOT NULL,
    first_id     bigint,
    last_id      bigint,

    CONSTRAINT pgjobs_id_ranges_pkey PRIMARY KEY (part, starts_at)
);

CREATE INDEX pgjobs_id_ranges_ids ON pgjobs_id_ranges USING gist (numrange(first_id, last_id, '[]'))
    WHERE first_id IS NOT NULL;

CREATE TABLE pgjobs_environment (
    id    smallint NOT NULL DEFAULT 1,
    name  text     NOT NULL,

    CONSTRAINT pgjobs_environment_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_environment_id CHECK (id = 1),
    CONSTRAINT pgjobs_environment_name CHECK (name <> '')
);

GRANT SELECT ON pgjobs_environment TO PUBLIC;

CREATE TABLE pgjobs_origin (
    id             smallint NOT NULL DEFAULT 1,
    cluster_id     text     NOT NULL,
    database_name  text     NOT NULL,
    storage_id     text     NOT NULL,

    CONSTRAINT pgjobs_origin_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_origin_id CHECK (id = 1)
);

GRANT SELECT ON pgjobs_origin TO PUBLIC;

CREATE TABLE queue_config (
    queue_name      text        NOT NULL,
    paused          boolean     NOT NULL DEFAULT false,
    paused_at       timestamptz,
    paused_by       text        NOT NULL DEFAULT '',
    pause_reason    text        NOT NULL DEFAULT '',
    paused_until    timestamptz,
    priority_aging  interval,
    target          interval,

    CONSTRAINT queue_config_pkey PRIMARY KEY (queue_name),
    CONSTRAINT queue_config_priority_aging CHECK (
        priority_aging BETWEEN interval '1 millisecond' AND interval '1000 years'
    ),
    CONSTRAINT queue_config_target CHECK (
        target BETWEEN interval '1 millisecond' AND interval '1000 years'
    ),
    CONSTRAINT queue_config_paused CHECK (
        paused = (paused_at IS NOT NULL) AND (paused OR paused_until IS NULL)
    )
);

CREATE TRIGGER queue_config_edited BEFORE INSERT OR UPDATE OF paused ON queue_config
    FOR EACH ROW WHEN (NEW.paused = (NEW.paused_at IS NULL))
    EXECUTE FUNCTION pgjobs_queue_edited();

CREATE TABLE pgjobs_job_pauses (
    job_name      text        NOT NULL,
    job_names     text[]      NOT NULL,
    paused_at     timestamptz NOT NULL DEFAULT statement_timestamp(),
    paused_by     text        NOT NULL DEFAULT '',
    pause_reason  text        NOT NULL DEFAULT '',
    paused_until  timestamptz,

    CONSTRAINT pgjobs_job_pauses_pkey PRIMARY KEY (job_name)
);

CREATE TABLE tenant_config (
    tenant_id               bigint   NOT NULL,
    max_concurrent_jobs     integer,
    quota_weight            integer  NOT NULL DEFAULT 10,
    priority_boost          smallint NOT NULL DEFAULT 0,
    max_enqueue_per_minute  integer,
    paused_until            timestamptz,
    cap_after_pause         integer,

    CONSTRAINT tenant_config_pkey PRIMARY KEY (tenant_id),
    CONSTRAINT tenant_config_cap_after_pause CHECK (cap_after_pause > 0),
    CONSTRAINT tenant_config_max_concurrent_jobs CHECK (max_concurrent_jobs >= 0),
    CONSTRAINT tenant_config_quota_weight CHECK (quota_weight BETWEEN 1 AND 1000),
    CONSTRAINT tenant_config_priority_boost CHECK (priority_boost BETWEEN -10 AND 10),
    CONSTRAINT tenant_config_max_enqueue_per_minute CHECK (max_enqueue_per_minute >= 0)
);

CREATE INDEX tenant_config_pause_ends ON tenant_config (paused_until) WHERE paused_until IS NOT NULL;

CREATE TRIGGER tenant_config_edited BEFORE UPDATE ON tenant_config
    FOR EACH ROW WHEN (NEW.max_concurrent_jobs IS DISTINCT FROM 0 OR OLD.max_concurrent_jobs IS DISTINCT FROM 0)
    EXECUTE FUNCTION pgjobs_tenant_edited();

CREATE CONSTRAINT TRIGGER tenant_config_cap_lowered AFTER UPDATE ON tenant_config
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.max_concurrent_jobs < OLD.max_concurrent_jobs)
    EXECUTE FUNCTION wait_for_claim();

CREATE TABLE tenant_holds (
    tenant_id            bigint      NOT NULL,
    held_at              timestamptz NOT NULL DEFAULT statement_timestamp(),
    had_config           boolean     NOT NULL,
    max_concurrent_jobs  integer,

    CONSTRAINT tenant_holds_pkey PRIMARY KEY (tenant_id)
);

CREATE TABLE enqueue_quotas (
    id                      bigint      GENERATED BY DEFAULT AS IDENTITY,
    tenant_id               bigint,
    queue_name              text        NOT NULL DEFAULT '',
    below_priority          smallint,
    max_enqueue_per_minute  integer,
    max_pending_jobs        integer,
    pending_jobs            integer,
    counted_at              timestamptz,
    max_backlog             integer,
    backlog                 integer,
    backlog_counted_at      timestamptz,

    CONSTRAINT enqueue_quotas_pkey PRIMARY KEY (id),
    CONSTRAINT enqueue_quotas_numbers CHECK (least(max_enqueue_per_minute, max_pending_jobs) >= 0),
    CONSTRAINT enqueue_quotas_max_backlog CHECK (max_backlog >= 0)
) WITH (fillfactor = 70);

CREATE INDEX enqueue_quotas_tenant ON enqueue_quotas (tenant_id);

CREATE TRIGGER enqueue_quotas_edited BEFORE UPDATE ON enqueue_quotas
    FOR EACH ROW WHEN (NEW.tenant_id IS DISTINCT FROM OLD.tenant_id OR NEW.queue_name <> OLD.queue_name)
    EXECUTE FUNCTION pgjobs_quota_edited();

CREATE UNLOGGED TABLE enqueue_counts (
    quota_id    bigint      NOT NULL,
    counted_at  timestamptz NOT NULL,
    backend     integer     NOT NULL,
    jobs        bigint      NOT NULL,

    CONSTRAINT enqueue_counts_pkey PRIMARY KEY (quota_id, counted_at, backend)
) WITH (
    fillfactor = 50,
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX enqueue_counts_age ON enqueue_counts (counted_at);

CREATE TABLE cron_schedules (
    id               bigint      GENERATED BY DEFAULT AS IDENTITY,
    name             text        NOT NULL,
    job_name         text        NOT NULL,
    cron_expression  text        NOT NULL,
    timezone         text        NOT NULL DEFAULT 'UTC',
    tenant_id        bigint      NOT NULL DEFAULT 0,
    queue_name       text        NOT NULL DEFAULT '',
    priority         smallint,
    max_attempts     integer,
    payload          jsonb       NOT NULL DEFAULT '{}',
    payload_version  smallint    NOT NULL DEFAULT 1,
    catch_up         text        NOT NULL DEFAULT 'skip',
    catch_up_limit   integer     NOT NULL DEFAULT 100,
    overlap          text        NOT NULL DEFAULT 'allow',
    jitter           interval    NOT NULL DEFAULT '0',
    expires          interval,
    enabled          boolean     NOT NULL DEFAULT true,
    owner            text        NOT NULL DEFAULT '',
    removed_at       timestamptz,
    active_since     timestamptz NOT NULL DEFAULT statement_timestamp(),
    last_slot_at     timestamptz,
    next_run_at      timestamptz,
    queued_slot_at   timestamptz,
    last_run_at      timestamptz,
    last_job_id      bigint,
    problem          text        NOT NULL DEFAULT '',
    created_at       timestamptz NOT NULL DEFAULT statement_timestamp(),
    tenant_key       text,
    start_at         timestamptz,
    end_at           timestamptz,
    one_at_a_time    boolean,
    missed_slots     jsonb,

    CONSTRAINT cron_schedules_pkey PRIMARY KEY (id),
    CONSTRAINT cron_schedules_name UNIQUE (name, tenant_id),
    CONSTRAINT cron_schedules_names CHECK (
        octet_length(name) BETWEEN 1 AND 255
        AND octet_length(job_name) BETWEEN 1 AND 255
        AND octet_length(queue_name) <= 63
    ),
    CONSTRAINT cron_schedules_max_attempts CHECK (max_attempts BETWEEN 1 AND 10000),
    CONSTRAINT cron_schedules_catch_up CHECK (
        catch_up IN ('skip', 'catch_up', 'collapse') AND catch_up_limit BETWEEN 1 AND 1000
    ),
    CONSTRAINT cron_schedules_overlap CHECK (
        overlap IN ('allow', 'skip', 'queue_one') AND (overlap = 'allow' OR catch_up <> 'catch_up')
    ),
    CONSTRAINT cron_schedules_jitter CHECK (jitter BETWEEN interval '0' AND interval '24 hours'),
    CONSTRAINT cron_schedules_expires CHECK (expires > interval '0')
) WITH (fillfactor = 70);

CREATE INDEX cron_schedules_due ON cron_schedules (next_run_at)
    WHERE enabled AND removed_at IS NULL;

CREATE INDEX cron_schedules_queued ON cron_schedules (last_job_id)
    WHERE queued_slot_at IS NOT NULL;

CREATE TRIGGER cron_schedules_edited BEFORE UPDATE ON cron_schedules
    FOR EACH ROW WHEN (NEW.active_since = OLD.active_since)
    EXECUTE FUNCTION pgjobs_schedule_edited();

CREATE TABLE cron_runs (
    schedule_id  bigint      NOT NULL,
    slot_at      timestamptz NOT NULL,
    recorded_at  timestamptz NOT NULL DEFAULT statement_timestamp(),
    job_id       bigint,
    kind         text        NOT NULL DEFAULT 'slot',
    status       job_status,
    took         interval,

    CONSTRAINT cron_runs_pkey PRIMARY KEY (schedule_id, slot_at),
    CONSTRAINT cron_runs_kind CHECK (
        kind IN ('slot', 'manual', 'skipped') AND (kind = 'skipped') = (job_id IS NULL)
    )
);

CREATE INDEX cron_runs_recorded ON cron_runs (recorded_at);

CREATE TABLE job_cursors (
    job_id       bigint      NOT NULL,
    fence_token  bigint      NOT NULL,
    cursor       jsonb,
    after_step   integer,
    saved_at     timestamptz,

    CONSTRAINT job_cursors_pkey PRIMARY KEY (job_id)
) WITH (fillfactor = 50);

CREATE TABLE pgjobs_steps (
    job_id       bigint      NOT NULL,
    tenant_id    bigint      NOT NULL,
    started_at   timestamptz NOT NULL,
    finished_at  timestamptz,
    deadline     timestamptz,
    awaited_id   bigint,
    position     integer     NOT NULL,
    claim        integer     NOT NULL,
    timed_out    boolean     NOT NULL DEFAULT false,
    is_watched   boolean     NOT NULL DEFAULT false,
    name         text        NOT NULL,
    kind         text        NOT NULL,
    result       text,
    error        text,
    retries      integer,
    topics       jsonb,
    message      text,
    unreached_at timestamptz,
    started_generation integer,
    fatal_claim  integer,
    stopped_early boolean,
    is_unstorable boolean,
    replayed_as  text,

    CONSTRAINT pgjobs_steps_pkey PRIMARY KEY (job_id, name)
);

CREATE INDEX pgjobs_steps_watched ON pgjobs_steps (job_id) WHERE is_watched;

CREATE INDEX pgjobs_steps_awaited ON pgjobs_steps (awaited_id) WHERE awaited_id IS NOT NULL;

CREATE INDEX pgjobs_steps_unreached ON pgjobs_steps (unreached_at) WHERE unreached_at IS NOT NULL;

CREATE TABLE pgjobs_messages (
    job_id     bigint      NOT NULL,
    tenant_id  bigint      NOT NULL,
    sent_at    timestamptz NOT NULL,
    is_new     boolean     NOT NULL,
    name       text        NOT NULL,
    payload    text,
    topic      text,
    key        text,
    position   integer,

    CONSTRAINT pgjobs_messages_pkey PRIMARY KEY (job_id, name)
);

CREATE INDEX pgjobs_messages_new ON pgjobs_messages (job_id) WHERE is_new;

CREATE TABLE pgjobs_output (
    job_id     bigint  NOT NULL,
    tenant_id  bigint  NOT NULL,
    claim      integer NOT NULL,
    number     integer NOT NULL,
    step       integer NOT NULL,
    in_step    boolean NOT NULL,
    is_closed  boolean NOT NULL,
    is_cut     boolean NOT NULL,
    text       text    NOT NULL,
    plain_length integer,
    is_discard boolean,

    CONSTRAINT pgjobs_output_pkey PRIMARY KEY (job_id, claim, number)
);

CREATE FUNCTION end_of_job(job_id bigint) RETURNS timestamptz LANGUAGE plpgsql IMMUTABLE
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    ended_at timestamptz;
BEGIN
    -- Most jobs that are asked for have just ended. For them even a new session opens no old partition.
    EXECUTE 'SELECT completed_at FROM jobs_completed WHERE id = $1 AND completed_at > $2'
        INTO ended_at USING job_id, statement_timestamp() - interval '1 day';
    IF ended_at IS NULL THEN
        -- The session keeps this plan.
        SELECT completed_at INTO ended_at FROM jobs_completed WHERE id = job_id;
    END IF;
    RETURN ended_at;
END
$$;

CREATE FUNCTION pgjobs_sequence_lags(name regclass, highest bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    own pg_sequence := (SELECT pg_sequence FROM pg_sequence WHERE pg_sequence.seqrelid = name);
    coming bigint;
BEGIN
    EXECUTE format('SELECT last_value + is_called::integer * $1 FROM %s', name) INTO coming USING own.seqincrement;
    RETURN coming <= greatest(highest, own.seqstart - 1) OR (coming - own.seqstart) % own.seqincrement <> 0;
END
$$;

CREATE FUNCTION pgjobs_gates_of(job_id bigint, tenant_id bigint, batch_id bigint, group_key text)
RETURNS TABLE (gate text)
LANGUAGE sql STABLE AS $$
    SELECT 'job ' || job_id WHERE batch_id IS NOT NULL
    UNION ALL
    SELECT 'batch ' || batch_id WHERE batch_id <> job_id
    UNION ALL
    SELECT 'group ' || tenant_id || '/' || group_key WHERE group_key IS NOT NULL
$$;

CREATE FUNCTION pgjobs_batch_has_reader(batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_dependencies AS edge
        WHERE edge.parent_id = batch
            AND NOT EXISTS (
                SELECT FROM jobs_completed AS job
                WHERE job.id = edge.job_id
                    AND (
                        job.status = 'completed'
                        OR edge.wants = 'failure' AND job.error_class = 'django_pgjobs.exceptions.DependencyNotMet'
                    )
            )
    ) OR EXISTS (SELECT FROM pgjobs_steps AS step WHERE step.awaited_id = batch AND step.finished_at IS NULL);
END
$$;

CREATE FUNCTION pgjobs_close_batch(batch bigint) RETURNS boolean LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    has_unseen_end boolean;
BEGIN
    PERFORM FROM job_batches WHERE id = batch FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN NOT EXISTS (SELECT FROM job_batches WHERE id = batch);
    END IF;
    IF (SELECT id FROM jobs_active WHERE batch_id = batch ORDER BY id LIMIT 1) IS NOT NULL THEN
        RETURN false;
    END IF;
    EXECUTE 'SELECT EXISTS (SELECT FROM jobs_completed WHERE batch_id = $1 AND completed_at BETWEEN $2 AND $3)'
        INTO has_unseen_end USING batch, statement_timestamp(), clock_timestamp();
    IF has_unseen_end THEN
        RETURN false;
    END IF;
    UPDATE job_batches SET is_closed = true WHERE id = batch;
    RETURN true;
END
$$;

CREATE FUNCTION pgjobs_key(arguments jsonb, VARIADIC names text[]) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    name text;
    value jsonb;
    key text;
    prefix text;
BEGIN
    IF jsonb_typeof(arguments) IS DISTINCT FROM 'object' OR (names <> '{}' AND '' <> ALL (names)) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'pgjobs_key takes an object of arguments, and one or more names.';
    END IF;
    FOREACH name IN ARRAY names LOOP
        value := coalesce(to_jsonb((arguments -> name ->> '$uuid')::uuid), arguments -> name, 'null');
        IF jsonb_typeof(value) NOT IN ('string', 'boolean', 'null') AND value::text !~ '^-?[0-9]+$' THEN
            RAISE invalid_parameter_value USING MESSAGE = format(
                'pgjobs_key needs text, an integer, a UUID, a boolean or null as the argument %L.', name
            );
        END IF;
        -- An id is the same as text and as a number.
        key := concat_ws(',', key, coalesce(substring(value #>> '{}' FROM '^(0|[1-9][0-9]{0,18})$'), value::text));
    END LOOP;
    -- The length limit applies to the values, and then to the whole key.
    FOREACH prefix IN ARRAY ARRAY['', array_to_string(names, ',') || '='] LOOP
        key := prefix || key;
        IF length(convert_to(key, 'UTF8')) > 200 THEN
            key := encode(sha256(convert_to(key, 'UTF8')), 'hex');
        END IF;
    END LOOP;
    RETURN key;
END
$$;

CREATE FUNCTION pgjobs_periods_to_search(ids bigint[], pass text)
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
    ELSIF pass = 'members' AND has_column_privilege('job_batches', 'is_chronological', 'SELECT') THEN
        RETURN QUERY SELECT (job_batches.created_at - interval '1 hour'), 'infinity'::timestamptz
        FROM job_batches
        WHERE id = ANY (ids) AND is_chronological;
    END IF;
END
$$;

CREATE FUNCTION pgjobs_jobs_with_key(tenant bigint, name text, key text, key_gate text)
RETURNS TABLE (id bigint)
LANGUAGE sql STABLE AS $$
    SELECT id + 0 FROM jobs_active WHERE tenant_id = tenant AND job_name = name AND idempotency_key = key
    UNION
    SELECT job_id FROM job_places WHERE gate = key_gate
    UNION
    SELECT job_id FROM job_keys WHERE tenant_id = tenant AND job_name = name AND idempotency_key = key
$$;

CREATE FUNCTION pgjobs_last_ending(job bigint, job_generation integer, last_claim integer) RETURNS SETOF job_attempts
LANGUAGE plpgsql STABLE ROWS 1 SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    latest job_attempts;
BEGIN
    -- EXECUTE plans with the values, so it prunes partitions before it locks them.
    EXECUTE 'SELECT * FROM job_attempts WHERE job_id = $1 AND claim = $2 AND finished_at BETWEEN $3 AND $4'
        INTO latest USING job, last_claim, statement_timestamp() - interval '24 hours', clock_timestamp();
    IF (latest.generation = job_generation AND (latest.outcome <> 'released' OR latest.error_class IS NOT NULL)) THEN
        RETURN NEXT latest;
    ELSE
        RETURN QUERY SELECT * FROM job_attempts
        WHERE job_id = job AND (job_attempts.generation = job_generation AND (job_attempts.outcome <> 'released' OR job_attempts.error_class IS NOT NULL))
        ORDER BY claim DESC
        LIMIT 1;
    END IF;
END
$$;

CREATE FUNCTION pgjobs_waits_for_group(waiter_id bigint, group_gate text) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN EXISTS (
        WITH RECURSIVE awaited (id) AS (
            SELECT waiter_id
            UNION
            SELECT next.id
            FROM awaited
            LEFT JOIN LATERAL (
                SELECT job.id, job.status, job.claims, job.held_by, ('group ' || job.tenant_id || '/' || job.group_key) AS gate
                FROM jobs_active AS job
                WHERE job.id = awaited.id
                LIMIT 1
            ) AS job ON true
            CROSS JOIN LATERAL (
                SELECT wait.awaited_id FROM pgjobs_steps AS wait WHERE (wait.job_id = job.id AND job.status::text = 'retryable' AND wait.claim = job.claims AND wait.finished_at IS NULL)
                UNION ALL
                SELECT split_part(job.held_by, ' ', 2)::bigint WHERE coalesce(starts_with(job.held_by, 'job ') OR starts_with(job.held_by, 'batch '), false)
                UNION ALL
                (SELECT job_id FROM job_places WHERE gate = job.gate AND ((SELECT probed.id FROM jobs_active AS probed WHERE probed.id = job_id) IS NOT NULL) ORDER BY place LIMIT 1)
                UNION ALL
                (SELECT member.id FROM jobs_active AS member WHERE member.batch_id = awaited.id ORDER BY member.id LIMIT 1000)
                UNION ALL
                SELECT jsonb_array_elements_text((SELECT batch.outsiders FROM job_batches AS batch WHERE batch.id = awaited.id))::bigint
            ) AS next (id)
        )
        SELECT
        FROM (SELECT awaited.id FROM awaited LIMIT 1000) AS found
        WHERE (SELECT ('group ' || job.tenant_id || '/' || job.group_key) FROM jobs_active AS job WHERE job.id = found.id) = group_gate
    );
END
$$;

CREATE FUNCTION pgjobs_overridden_gates(low text, high text, most integer)
RETURNS SETOF text
LANGUAGE plpgsql STABLE ROWS 10 AS $$
BEGIN
    IF has_table_privilege('pgjobs_limit_overrides'::text, 'SELECT') THEN
        RETURN QUERY
        SELECT overrides.gate
        FROM pgjobs_limit_overrides AS overrides
        WHERE overrides.gate >= low
            AND overrides.gate < high
        ORDER BY overrides.gate
        LIMIT most;
    END IF;
END
$$;

CREATE FUNCTION pgjobs_override_of(asked_gate text)
RETURNS TABLE (concurrency integer, per_period integer)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    IF strpos(asked_gate, '/') > 0 AND has_table_privilege('pgjobs_limit_overrides'::text, 'SELECT') THEN
        SELECT CASE WHEN of_tenant.concurrency = 0 THEN 0 ELSE coalesce(of_key.concurrency, of_tenant.concurrency) END,
            CASE WHEN of_tenant.per_period = 0 THEN 0 ELSE coalesce(of_key.per_period, of_tenant.per_period) END
        INTO concurrency, per_period
        FROM (SELECT substring(asked_gate FROM '^[^/]*/tenant -?[0-9]+') AS gate) AS tenant
        LEFT JOIN pgjobs_limit_overrides AS of_tenant ON of_tenant.gate = tenant.gate
        LEFT JOIN pgjobs_limit_overrides AS of_key ON of_key.gate = asked_gate;
    END IF;
    RETURN NEXT;
END
$$;

CREATE FUNCTION pgjobs_owes_arguments(later_id bigint, key_gate text, claimed_by text, claimed_at timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_places AS own
        JOIN job_places AS earlier ON earlier.gate = own.gate AND earlier.place < own.place
        WHERE own.gate = key_gate
            AND own.job_id = later_id
            AND (
                SELECT other.started_at IS NULL
                    OR other.started_at = other.locked_at
                        AND other.locked_at > statement_timestamp() - interval '1 minute'
                        AND NOT (other.locked_by = claimed_by AND other.locked_at <= claimed_at) IS TRUE
                FROM jobs_active AS other
                WHERE other.id = earlier.job_id
            )
    );
END
$$;

CREATE FUNCTION pgjobs_reserved(asked_at timestamptz)
RETURNS TABLE (job_id bigint, waits_for text, gate text, cost bigint)
LANGUAGE sql STABLE AS $$
    SELECT reservation.job_id, reservation.waits_for, reserved.key, reserved.value::bigint
    FROM pgjobs_reservations AS reservation
    CROSS JOIN jsonb_each_text(reservation.costs) AS reserved
    WHERE reservation.expires_at > asked_at
        AND NOT (starts_with(reserved.key, 'limit ') AND CASE WHEN (strpos(reserved.key, '/') = 0) THEN 2 WHEN reserved.key ~ '^[^/]*/tenant -?[0-9]+$' THEN 1 ELSE 0 END > CASE WHEN (strpos(reservation.waits_for, '/') = 0) THEN 2 WHEN reservation.waits_for ~ '^[^/]*/tenant -?[0-9]+$' THEN 1 ELSE 0 END)
        AND (SELECT id FROM jobs_active WHERE id = reservation.job_id) IS NOT NULL
$$;

CREATE FUNCTION room_under_cap(capped_tenant bigint) RETURNS integer LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    cap       integer;
    oldest    bigint;
    occupied  integer;
BEGIN
    IF NOT pg_try_advisory_xact_lock(1784897904, (capped_tenant & 4095)::integer) THEN
        RETURN 0;
    END IF;

    SELECT tenant_config.max_concurrent_jobs INTO cap
    FROM tenant_config
    WHERE tenant_config.tenant_id = capped_tenant;

    -- Before the count. A sequence is not read in the snapshot, and a row that is just being moved to
    -- the newest epoch is still in its old one there.
    SELECT jobs_running_epoch_low.last_value INTO oldest FROM jobs_running_epoch_low;

    SELECT count(*) INTO occupied
    FROM jobs_active
    WHERE jobs_active.epoch = ANY (
            ARRAY(SELECT generate_series(oldest, jobs_running_epoch.last_value) FROM jobs_running_epoch)
        )
        AND jobs_active.tenant_id = capped_tenant
        AND jobs_active.locked_at IS NOT NULL;

    -- Where the cap has just been removed it is null, which greatest() ignores.
    RETURN greatest(0, cap - occupied);
END
$$;

CREATE FUNCTION tenants_with_jobs(asked_queue text, after_tenant bigint, most integer)
RETURNS TABLE (
    tenant_id    bigint,
    epoch        bigint,
    claim_order  bigint,
    job_id       bigint
)
LANGUAGE sql STABLE AS $$
    WITH epochs AS MATERIALIZED (
        SELECT oldest.last_value AS oldest,
            newest.last_value AS newest,
            floors.last_value AS floors
        FROM jobs_epoch_low AS oldest,
            jobs_epoch AS newest,
            jobs_floors AS floors
        WHERE NOT EXISTS (
            SELECT FROM queue_config
            WHERE queue_config.queue_name = asked_queue
                AND queue_config.paused
        )
    ),
    -- The walk goes round in a circle: first the tenants behind after_tenant, then those up to it. No
    -- tenant has the lowest number of all: an enqueue refuses it.
    laps (behind, until) AS (
        VALUES (after_tenant, 9223372036854775807),
            ('-9223372036854775808'::bigint, after_tenant)
    ),
    -- Loose index scan: from the first job of one tenant to that of the next, a single probe each,
    -- however many jobs lie between. It starts from a made-up row, which OFFSET drops.
    live AS (
        SELECT front.tenant_id, live.epoch, front.claim_order, front.id
        FROM epochs
        CROSS JOIN LATERAL unnest(ARRAY(SELECT generate_series(epochs.oldest, epochs.newest))) AS live (epoch)
        CROSS JOIN LATERAL (
            SELECT walk.tenant_id, walk.claim_order, walk.id
            FROM laps
            CROSS JOIN LATERAL (
                WITH RECURSIVE walk AS (
                    SELECT laps.behind AS tenant_id, NULL::bigint AS claim_order, NULL::bigint AS id
                    UNION ALL
                    SELECT next.tenant_id, next.claim_order, next.id
                    FROM walk
                    CROSS JOIN LATERAL (
                        SELECT job.tenant_id, job.claim_order, job.id
                        FROM jobs_active AS job
                        WHERE job.epoch = live.epoch
                            AND job.queue_name = asked_queue
                            AND job.status = 'pending'
                            AND job.tenant_id > walk.tenant_id
                        ORDER BY job.tenant_id, job.claim_order, job.id
                        LIMIT 1
                    ) AS next
                    WHERE next.tenant_id <= laps.until
                )
                SELECT walk.tenant_id, walk.claim_order, walk.id
                FROM walk
                OFFSET 1
            ) AS walk
            LIMIT most
        ) AS front
    ),
    -- In an epoch that is kept, each tenant has a floor. Before it are only the dead index entries of
    -- jobs claimed long ago, which a loose index scan would have to step over.
    kept AS (
        SELECT front.tenant_id, kept_epochs.epoch, front.claim_order, front.id
        FROM epochs
        JOIN kept_epochs ON kept_epochs.epoch < epochs.oldest
        CROSS JOIN LATERAL (
            SELECT walk.tenant_id, walk.claim_order, walk.id
            FROM laps
            CROSS JOIN LATERAL (
                SELECT floor.tenant_id, first.claim_order, first.id
                FROM claim_floors AS floor
                CROSS JOIN LATERAL (
                    SELECT job.claim_order, job.id
                    FROM jobs_active AS job
                    WHERE job.epoch = floor.epoch
                        AND job.queue_name = floor.queue_name
                        AND job.tenant_id = floor.tenant_id
                        AND job.status = 'pending'
                        AND (job.claim_order, job.id) >= (floor.claim_order, floor.job_id)
                    ORDER BY job.claim_order, job.id
                    LIMIT 1
                ) AS first
                WHERE floor.generation = epochs.floors
                    AND floor.epoch = kept_epochs.epoch
                    AND floor.queue_name = asked_queue
                    AND floor.tenant_id > laps.behind
                    AND floor.tenant_id <= laps.until
                ORDER BY floor.tenant_id
            ) AS walk
            LIMIT most
        ) AS front
    )
    SELECT live.tenant_id, live.epoch, live.claim_order, live.id FROM live
    UNION ALL
    SELECT kept.tenant_id, kept.epoch, kept.claim_order, kept.id FROM kept
$$;

CREATE FUNCTION time_ago(age interval) RETURNS timestamptz LANGUAGE sql IMMUTABLE AS $$
    SELECT statement_timestamp() - age
$$;

CREATE FUNCTION pgjobs_advance_sequence(name regclass, highest bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF NOT pgjobs_sequence_lags(name, highest) THEN
        RETURN false;
    END IF;
    -- The second of two callers would set it back. The class is 'jseq' in ASCII.
    PERFORM pg_advisory_xact_lock(1785947505, 0);
    PERFORM setval(
        name,
        seqstart + ((greatest(highest, nextval(name), seqstart) - seqstart) / seqincrement + 1000000) * seqincrement
    )
    FROM pg_sequence
    WHERE seqrelid = name
        AND pgjobs_sequence_lags(name, highest);
    RETURN FOUND;
END
$$;

CREATE FUNCTION pgjobs_lagging_sequences() RETURNS TABLE (name text, highest bigint)
LANGUAGE sql SET search_path FROM CURRENT AS $$
    -- No index has the fencing tokens, so of the history only the newest jobs are read.
    WITH tokens AS (
        (SELECT fence_token FROM jobs_completed ORDER BY id DESC LIMIT 1000)
        UNION ALL
        (SELECT fence_token FROM job_attempts ORDER BY job_id DESC LIMIT 1000)
        UNION ALL
        SELECT fence_token FROM jobs_active WHERE locked_at IS NOT NULL
        UNION ALL
        SELECT fence_token FROM job_cursors
    ),
    -- Each shard has 2^40 values of jobs_fence. Jobs that were moved here have tokens of others.
    shard AS (
        SELECT seqstart % seqincrement AS number FROM pg_sequence WHERE seqrelid = 'jobs_id'::regclass
    )
    SELECT used.name, used.highest
    FROM shard
    CROSS JOIN LATERAL (
        VALUES
            (
                'jobs_id',
                greatest(
                    (SELECT max(id) FROM jobs_active),
                    (SELECT max(id) FROM jobs_completed),
                    (SELECT max(id) FROM job_batches),
                    (SELECT max(job_id) FROM job_attempts),
                    (SELECT max(last_job_id) FROM cron_schedules)
                )
            ),
            (
                'jobs_fence',
                greatest(
                    (shard.number << 40) - 1,
                    (SELECT max(fence_token) >> 16 FROM tokens WHERE fence_token >> 56 = shard.number)
                )
            ),
            ('jobs_place', (SELECT max(abs(place)) FROM job_places)),
            ('cron_schedules_id_seq', (SELECT max(id) FROM cron_schedules)),
            ('enqueue_quotas_id_seq', (SELECT max(id) FROM enqueue_quotas)),
            ('admin_audit_log_id_seq', (SELECT max(id) FROM admin_audit_log)),
            ('job_statistics_id_seq', (SELECT max(id) FROM job_statistics))
    ) AS used (name, highest)
    WHERE pgjobs_sequence_lags(used.name::regclass, used.highest)
$$;

CREATE FUNCTION pgjobs_find_finished(ids bigint[])
RETURNS TABLE (id bigint, tenant_id bigint, completed_at timestamptz, status job_status, fingerprint text)
LANGUAGE plpgsql STABLE ROWS 10 SET enable_seqscan = off SET jit = off SET plan_cache_mode = auto AS $$
DECLARE
    missing bigint[] := ARRAY(SELECT unnest(ids) EXCEPT SELECT job.id FROM jobs_active AS job WHERE job.id = ANY (ids));
    seen bigint[];
    pass text;
    period record;
BEGIN
    FOREACH pass IN ARRAY ARRAY['today', 'hints', 'everything'] LOOP
        EXIT WHEN missing = '{}';
        FOR period IN SELECT since, until FROM pgjobs_periods_to_search(missing, pass) LOOP
            BEGIN
                seen := '{}';
                -- EXECUTE plans with the values, so it prunes partitions before it locks them. 'infinity' keeps
                -- the DEFAULT partition, where this snapshot sees the rows that have since been moved out of it.
                FOR id, tenant_id, completed_at, status, fingerprint IN
                    EXECUTE 'SELECT id, tenant_id, completed_at, status, fingerprint FROM jobs_completed WHERE id = ANY ($1)
                        AND (completed_at >= $2 AND completed_at < $3 OR $4 AND completed_at = ''infinity'')'
                    USING missing, period.since, period.until, pass = 'everything'
                LOOP
                    seen := seen || id;
                    RETURN NEXT;
                END LOOP;
                IF NOT FOUND THEN
                    RAISE no_data_found;
                END IF;
            EXCEPTION WHEN no_data_found THEN
                -- The rollback of this block has released the locks on the period's partitions.
                CONTINUE;
            END;
            missing := ARRAY(SELECT unnest(missing) EXCEPT SELECT unnest(seen));
            EXIT WHEN missing = '{}';
        END LOOP;
    END LOOP;
END
$$;

CREATE FUNCTION pgjobs_read_members(batch bigint, with_successes boolean) RETURNS SETOF jobs_completed
LANGUAGE plpgsql STABLE STRICT ROWS 10 SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    since timestamptz := (SELECT period.since FROM pgjobs_periods_to_search(ARRAY[batch], 'members') AS period);
BEGIN
    IF since > statement_timestamp() - interval '7 days' THEN
        RETURN QUERY EXECUTE 'SELECT * FROM jobs_completed WHERE batch_id = $1 AND ($2 OR status > ''completed'')
            AND completed_at >= $3' USING batch, with_successes, since;
        RETURN;
    END IF;
    RETURN QUERY SELECT * FROM jobs_completed WHERE batch_id = batch AND (with_successes OR status > 'completed');
END
$$;

CREATE FUNCTION pgjobs_next_of_group(group_gate text) RETURNS TABLE (job_id bigint, place bigint)
LANGUAGE sql STABLE AS $$
    SELECT job_places.job_id, job_places.place
    FROM job_places
    WHERE job_places.gate = group_gate
        AND (
            SELECT (status <> 'scheduled' OR scheduled_at <= statement_timestamp())
                AND CASE
                    WHEN NOT coalesce(starts_with(held_by, 'job ') OR starts_with(held_by, 'batch '), false) THEN true
                    WHEN (
                        (coalesce(coalesce(jobs_active.meta ->> 'shared_key', jobs_active.idempotency_key, jobs_active.meta ->> 'former_key', jobs_active.meta ->> 'expired_key'), jobs_active.meta ->> 'key_gate') IS NOT NULL)
                        AND NOT EXISTS (
                            SELECT FROM job_dependencies AS own WHERE own.job_id = jobs_active.id AND own.parent_id = split_part(jobs_active.held_by, ' ', 2)::bigint
                        )
                        AND EXISTS (
                            SELECT FROM job_dependencies AS hook
                            WHERE hook.job_id = split_part(jobs_active.held_by, ' ', 2)::bigint AND hook.wants = 'failure' AND (NOT hook.is_batch AND hook.status IS NOT NULL)
                        )
                    ) THEN NOT pgjobs_waits_for_group(split_part(held_by, ' ', 2)::bigint, group_gate)
                    ELSE false
                END
            FROM jobs_active
            WHERE id = job_places.job_id
        )
    ORDER BY job_places.place
    LIMIT 1
$$;

CREATE FUNCTION room_of_limit(asked_gate text, asked_at timestamptz)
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
                    AND NOT starts_with(asked_gate, 'limit django_pgjobs.schedule/')
                UNION ALL
                SELECT NULL, 1, NULL, interval '1 minute', false, false
                WHERE starts_with(asked_gate, 'limit django_pgjobs.schedule/')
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

CREATE FUNCTION pgjobs_advance_sequences() RETURNS SETOF text LANGUAGE sql SET search_path FROM CURRENT AS $$
    -- No claim reads an epoch that has not begun.
    UPDATE jobs_active
    SET epoch = (SELECT last_value FROM jobs_epoch)
    WHERE status = 'pending' AND epoch > (SELECT last_value FROM jobs_epoch);
    SELECT name FROM pgjobs_lagging_sequences() WHERE pgjobs_advance_sequence(name::regclass, highest)
$$;

CREATE FUNCTION pgjobs_enqueue(
    job_name         text,
    arguments        jsonb     DEFAULT '{}',
    queue            text      DEFAULT NULL,
    priority         integer   DEFAULT NULL,
    max_attempts     integer   DEFAULT NULL,
    delay            interval  DEFAULT '0',
    tenant           bigint    DEFAULT NULL,
    idempotency_key  text      DEFAULT NULL,
    group_key        text      DEFAULT NULL,
    payload_version  integer   DEFAULT NULL
)
RETURNS bigint
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
#variable_conflict use_variable
DECLARE
    due timestamptz := statement_timestamp() + greatest(delay, interval '0');
    job_id bigint;
    declared pgjobs_declarations;
    is_provisional boolean;
    holder_id bigint;
    former_id bigint;
    tenant_json text;
BEGIN
    IF jsonb_typeof(arguments) IS DISTINCT FROM 'object' THEN
        RAISE EXCEPTION 'The arguments of % must be an object with the names of parameters as keys.', job_name
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF has_table_privilege('pgjobs_declarations'::text, 'SELECT') THEN
        SELECT * INTO declared FROM pgjobs_declarations AS known WHERE known.job_name = job_name;
    END IF;
    IF tenant IS NULL AND declared.tenant_by IS NOT NULL THEN
        tenant_json := arguments -> declared.tenant_by;
        IF (CASE WHEN tenant_json ~ '^-?[0-9]+$' THEN abs(tenant_json::numeric) > 9223372036854775807 ELSE true END) THEN
            RAISE EXCEPTION '% takes its tenant from the argument "%", which is not an integer, so pass tenant => its id, or 0 for none.',
                job_name, declared.tenant_by USING ERRCODE = 'invalid_parameter_value';
        END IF;
        tenant := tenant_json::bigint;
    END IF;
    tenant := coalesce(tenant, 0);
    is_provisional := declared.job_name IS NULL AND max_attempts IS NULL
        AND has_column_privilege('jobs_active'::text, 'meta', 'INSERT');
    queue := coalesce(queue, declared.queue_name, 'default');
    priority := coalesce(priority, declared.priority, 0);
    max_attempts := coalesce(max_attempts, declared.max_attempts, 3);
    payload_version := coalesce(payload_version, declared.payload_version, 1);
    IF idempotency_key IS NULL AND declared.unique_by = '{}' THEN
        idempotency_key := '*';
    ELSIF idempotency_key IS NULL AND declared.unique_by IS NOT NULL THEN
        idempotency_key := pgjobs_key(declared.key_defaults || arguments, VARIADIC declared.unique_by);
    END IF;
    IF group_key IS NULL AND declared.group_by IS NOT NULL THEN
        group_key := pgjobs_key(declared.key_defaults || arguments, VARIADIC declared.group_by);
    END IF;
    LOOP
        IF declared.unique_for IS NOT NULL THEN
            SELECT coalesce(
                    (SELECT holder.id FROM (SELECT entry.id, entry.meta FROM (
                        SELECT one.id, one.meta, ((one.expires_at IS NOT NULL AND one.expires_at <= statement_timestamp() AND one.started_at IS NULL) OR (one.expires_at <= statement_timestamp() AND one.meta -> 'expiring_claim' = to_jsonb(one.claims)) IS TRUE) AS is_expired
                        FROM jobs_active AS one
                        WHERE one.tenant_id = tenant AND one.job_name = job_name AND one.idempotency_key = idempotency_key
                        LIMIT 1
                    ) AS entry WHERE NOT entry.is_expired) AS holder),
                    (SELECT period.job_id FROM (
                        SELECT kept.job_id, kept.taken_at
                        FROM job_keys AS kept
                        WHERE kept.tenant_id = tenant
                            AND kept.job_name = job_name
                            AND kept.idempotency_key = idempotency_key
                            AND kept.expires_at > statement_timestamp()
                        LIMIT 1
                    ) AS period WHERE (SELECT ended.status = 'completed' FROM jobs_completed AS ended WHERE ended.id = period.job_id AND ended.completed_at >= '-infinity' LIMIT 1))
                ),
                (SELECT former.job_id FROM (
                    SELECT kept.job_id, kept.taken_at
                    FROM job_keys AS kept
                    WHERE kept.tenant_id = tenant
                        AND kept.job_name = job_name
                        AND kept.idempotency_key = idempotency_key
                        AND kept.expires_at > statement_timestamp()
                    LIMIT 1
                ) AS former)
            INTO holder_id, former_id;
            IF holder_id IS NULL THEN
                INSERT INTO job_keys AS kept (tenant_id, job_name, idempotency_key, job_id, taken_at, expires_at)
                VALUES (tenant, job_name, idempotency_key, 0, statement_timestamp(), statement_timestamp() + declared.unique_for)
                ON CONFLICT ON CONSTRAINT job_keys_pkey DO UPDATE
                SET taken_at = excluded.taken_at, expires_at = excluded.expires_at
                WHERE kept.expires_at <= statement_timestamp() OR kept.job_id = former_id;
                CONTINUE WHEN NOT FOUND;
            END IF;
        ELSIF idempotency_key IS NOT NULL AND has_table_privilege('job_places'::text, 'SELECT') THEN
            IF EXISTS (SELECT FROM job_places WHERE job_places.gate = ('key ' || tenant || '/'
                || substr(encode(sha256(convert_to(job_name, 'UTF8') || decode('00', 'hex') || convert_to(idempotency_key, 'UTF8')), 'hex'), 1, 32))) THEN
                holder_id := (
                    SELECT coalesce(
                        max(holder.id) FILTER (WHERE holder.meta -> 'former_key' IS NULL AND coalesce(holder.idempotency_key, idempotency_key) = idempotency_key),
                        max(holder.id) FILTER (WHERE holder.meta -> 'former_key' IS NULL),
                        max(holder.id)
                    ) AS id
                    FROM (
                        SELECT indexed.id FROM (
                            SELECT one.id, one.meta, ((one.expires_at IS NOT NULL AND one.expires_at <= statement_timestamp() AND one.started_at IS NULL) OR (one.expires_at <= statement_timestamp() AND one.meta -> 'expiring_claim' = to_jsonb(one.claims)) IS TRUE) AS is_expired
                            FROM jobs_active AS one
                            WHERE one.tenant_id = tenant AND one.job_name = job_name AND one.idempotency_key = idempotency_key
                            LIMIT 1
                        ) AS indexed
                        UNION ALL
                        SELECT one.job_id FROM job_places AS one WHERE one.gate = ('key ' || tenant || '/'
                            || substr(encode(sha256(convert_to(job_name, 'UTF8') || decode('00', 'hex') || convert_to(idempotency_key, 'UTF8')), 'hex'), 1, 32))
                    ) AS twin
                    CROSS JOIN LATERAL (
                        SELECT one.id, one.idempotency_key, one.held_by, one.meta
                        FROM jobs_active AS one
                        WHERE one.id = twin.id AND NOT ((one.expires_at IS NOT NULL AND one.expires_at <= statement_timestamp() AND one.started_at IS NULL) OR (one.expires_at <= statement_timestamp() AND one.meta -> 'expiring_claim' = to_jsonb(one.claims)) IS TRUE)
                        LIMIT 1
                    ) AS holder
                    WHERE holder.idempotency_key = idempotency_key
                        OR NOT coalesce(starts_with(holder.held_by, 'job ') OR starts_with(holder.held_by, 'batch '), false) AND holder.held_by IS DISTINCT FROM ('key ' || 'superseded')
                    HAVING count(*) > 0
                );
            END IF;
        END IF;
        IF holder_id IS NULL AND is_provisional THEN
            INSERT INTO jobs_active AS job (epoch, tenant_id, created_at, scheduled_at, status, max_attempts, priority, priority_worth,
            job_name, queue_name, idempotency_key, group_key, payload, payload_version, meta)
            VALUES ((SELECT jobs_epoch.last_value FROM jobs_epoch), tenant, statement_timestamp(), due,
            CASE WHEN due > statement_timestamp() THEN 'scheduled' ELSE 'pending' END::job_status,
            max_attempts, priority,
            coalesce(
                (
                    SELECT extract(epoch FROM queue_config.priority_aging) * 1000
                    FROM queue_config
                    WHERE queue_config.queue_name = queue
                ),
                70368744177664
            )::bigint,
            job_name, queue, idempotency_key, group_key, arguments, payload_version, jsonb_build_object('provisional_attempts', true))
            ON CONFLICT DO NOTHING
            RETURNING job.id INTO job_id;
        ELSIF holder_id IS NULL THEN
            INSERT INTO jobs_active AS job (epoch, tenant_id, created_at, scheduled_at, status, max_attempts, priority, priority_worth,
            job_name, queue_name, idempotency_key, group_key, payload, payload_version)
            VALUES ((SELECT jobs_epoch.last_value FROM jobs_epoch), tenant, statement_timestamp(), due,
            CASE WHEN due > statement_timestamp() THEN 'scheduled' ELSE 'pending' END::job_status,
            max_attempts, priority,
            coalesce(
                (
                    SELECT extract(epoch FROM queue_config.priority_aging) * 1000
                    FROM queue_config
                    WHERE queue_config.queue_name = queue
                ),
                70368744177664
            )::bigint,
            job_name, queue, idempotency_key, group_key, arguments, payload_version)
            ON CONFLICT DO NOTHING
            RETURNING job.id INTO job_id;
        END IF;
        IF job_id IS NOT NULL THEN
            IF declared.unique_for IS NOT NULL THEN
                UPDATE job_keys AS kept SET job_id = job_id
                WHERE kept.tenant_id = tenant AND kept.job_name = job_name AND kept.idempotency_key = idempotency_key;
            END IF;
            IF group_key IS NOT NULL THEN
                INSERT INTO job_places (gate, job_id) VALUES ('group ' || tenant || '/' || group_key, job_id);
            END IF;
            RETURN job_id;
        END IF;
        BEGIN
            IF has_column_privilege('jobs_active'::text, 'claims', 'SELECT') THEN
                UPDATE jobs_active AS job
                SET idempotency_key = NULL,
                    meta = coalesce(job.meta, '{}') || jsonb_build_object('expired_key', job.idempotency_key)
                WHERE job.tenant_id = tenant
                    AND job.job_name = pgjobs_enqueue.job_name
                    AND job.idempotency_key = pgjobs_enqueue.idempotency_key AND ((job.expires_at IS NOT NULL AND job.expires_at <= statement_timestamp() AND job.started_at IS NULL) OR (job.expires_at <= statement_timestamp() AND job.meta -> 'expiring_claim' = to_jsonb(job.claims)) IS TRUE);
            ELSE
                UPDATE jobs_active AS job
                SET idempotency_key = NULL,
                    meta = coalesce(job.meta, '{}') || jsonb_build_object('expired_key', job.idempotency_key)
                WHERE job.tenant_id = tenant
                    AND job.job_name = pgjobs_enqueue.job_name
                    AND job.idempotency_key = pgjobs_enqueue.idempotency_key AND (job.expires_at IS NOT NULL AND job.expires_at <= statement_timestamp() AND job.started_at IS NULL);
            END IF;
        EXCEPTION WHEN insufficient_privilege THEN
            NULL;
        END;
        SELECT job.id
        INTO job_id
        FROM jobs_active AS job
        WHERE job.tenant_id = tenant
            AND job.job_name = pgjobs_enqueue.job_name
            AND job.idempotency_key = pgjobs_enqueue.idempotency_key;
        job_id := coalesce(holder_id, job_id);
        IF job_id IS NOT NULL THEN
            BEGIN
                IF cardinality(ARRAY(
                    SELECT need.parent_id
                    FROM job_dependencies AS need
                    WHERE need.job_id = job_id
                        AND need.wants = 'success'
                        AND (SELECT coalesce(starts_with(waiter.held_by, 'job ') OR starts_with(waiter.held_by, 'batch '), false) FROM jobs_active AS waiter WHERE waiter.id = job_id)
                )) > 0 THEN
                    PERFORM FROM jobs_active AS job WHERE job.id = job_id AND EXISTS (
                        WITH RECURSIVE needed (id) AS (
                            SELECT parent.id FROM (SELECT unnest((SELECT ARRAY(
                                SELECT need.parent_id
                                FROM job_dependencies AS need
                                WHERE need.job_id = job_id
                                    AND need.wants = 'success'
                                    AND (SELECT coalesce(starts_with(waiter.held_by, 'job ') OR starts_with(waiter.held_by, 'batch '), false) FROM jobs_active AS waiter WHERE waiter.id = job_id)
                            ))) LIMIT (SELECT NULL::bigint)) AS parent (id)
                            UNION
                            SELECT parent.id FROM needed CROSS JOIN LATERAL (SELECT unnest((SELECT ARRAY(
                                SELECT need.parent_id
                                FROM job_dependencies AS need
                                WHERE need.job_id = needed.id
                                    AND need.wants = 'success'
                                    AND (SELECT coalesce(starts_with(waiter.held_by, 'job ') OR starts_with(waiter.held_by, 'batch '), false) FROM jobs_active AS waiter WHERE waiter.id = needed.id)
                            ) || ARRAY(
                                SELECT member.id
                                FROM jobs_active AS member
                                WHERE member.batch_id = needed.id
                                    AND (member.cancel_requested OR coalesce(starts_with(member.held_by, 'job ') OR starts_with(member.held_by, 'batch '), false))
                            ))) LIMIT (SELECT NULL::bigint)) AS parent (id)
                        )
                        SELECT FROM needed
                        WHERE CASE WHEN ((SELECT probed.id FROM job_batches AS probed WHERE probed.id = needed.id) IS NOT NULL) THEN coalesce(
                            (SELECT true FROM job_batches WHERE job_batches.id = needed.id AND job_batches.purged > 0),
                            (SELECT true FROM pgjobs_batch_outcomes AS kept WHERE kept.batch_id = needed.id AND (kept.status > 'completed' AND NOT (kept.fingerprint IS NOT DISTINCT FROM 'unneeded')) LIMIT 1),
                            (
                                SELECT true
                                FROM jobs_completed AS member
                                WHERE member.batch_id = needed.id AND member.completed_at >= '-infinity' AND (member.status > 'completed' AND NOT (member.fingerprint IS NOT DISTINCT FROM 'unneeded'))
                                LIMIT 1
                            ),
                            false
                        ) ELSE coalesce(
                            (
                                SELECT CASE WHEN jobs_active.cancel_requested THEN NOT ((own.meta ? 'former_key') IS TRUE OR (
                                    SELECT latest.job_id
                                    FROM (
                                        SELECT kept.job_id, kept.taken_at
                                        FROM job_keys AS kept
                                        WHERE kept.tenant_id = own.tenant_id
                                            AND kept.job_name = own.job_name
                                            AND kept.idempotency_key = ANY (ARRAY[coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))), coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                    || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))) || ' all', coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                        || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))) || ' ' || own.id])
                                            AND (kept.expires_at > statement_timestamp()) IS TRUE
                                        ORDER BY kept.taken_at DESC, kept.job_id = own.id DESC, kept.job_id DESC
                                        LIMIT 1
                                    ) AS latest
                                    WHERE latest.job_id <> own.id
                                        AND CASE
                                            WHEN own.meta ? 'former_key' THEN true
                                            WHEN coalesce(starts_with(own.meta ->> 'key_gate', 'debounce '), false) AND own.generation = 0
                                                THEN (latest.taken_at, latest.job_id) > (coalesce(own.started_at, own.created_at), own.id)
                                                    OR latest.job_id > own.id AND ((SELECT sent.job_id FROM pgjobs_messages AS sent WHERE sent.job_id = own.id LIMIT 1) IS NOT NULL)
                                            ELSE (latest.taken_at, latest.job_id) > (own.created_at, own.id)
                                        END
                                ) IS NOT NULL) ELSE ((jobs_active.meta ?& ARRAY['forfeited', 'expired_key']) IS TRUE) END
                                FROM jobs_active
                                CROSS JOIN LATERAL (
                                    SELECT jobs_active.id, jobs_active.tenant_id, jobs_active.job_name, jobs_active.idempotency_key, jobs_active.meta,
                                        jobs_active.created_at, jobs_active.started_at, 1 AS generation
                                ) AS own
                                WHERE jobs_active.id = needed.id
                            ),
                            (
                                SELECT (saved.status > 'completed' AND NOT (saved.fingerprint IS NOT DISTINCT FROM 'unneeded'))
                                FROM job_dependencies AS saved
                                WHERE saved.parent_id = needed.id AND saved.wants = 'success' AND saved.status IS NOT NULL
                                LIMIT 1
                            ),
                            (SELECT (ended.status > 'completed' AND NOT (ended.fingerprint IS NOT DISTINCT FROM 'unneeded')) FROM pgjobs_find_finished(ARRAY[needed.id] || ARRAY(SELECT parent_table.id FROM ONLY jobs_completed AS parent_table)) AS ended LIMIT 1),
                            true
                        ) END
                    ) FOR NO KEY UPDATE;
                    IF FOUND AND (EXISTS (
                        WITH RECURSIVE needed (id) AS (
                            SELECT parent.id FROM (SELECT unnest((SELECT ARRAY(
                                SELECT need.parent_id
                                FROM job_dependencies AS need
                                WHERE need.job_id = job_id
                                    AND need.wants = 'success'
                                    AND (SELECT coalesce(starts_with(waiter.held_by, 'job ') OR starts_with(waiter.held_by, 'batch '), false) FROM jobs_active AS waiter WHERE waiter.id = job_id)
                            ))) LIMIT (SELECT NULL::bigint)) AS parent (id)
                            UNION
                            SELECT parent.id FROM needed CROSS JOIN LATERAL (SELECT unnest((SELECT ARRAY(
                                SELECT need.parent_id
                                FROM job_dependencies AS need
                                WHERE need.job_id = needed.id
                                    AND need.wants = 'success'
                                    AND (SELECT coalesce(starts_with(waiter.held_by, 'job ') OR starts_with(waiter.held_by, 'batch '), false) FROM jobs_active AS waiter WHERE waiter.id = needed.id)
                            ) || ARRAY(
                                SELECT member.id
                                FROM jobs_active AS member
                                WHERE member.batch_id = needed.id
                                    AND (member.cancel_requested OR coalesce(starts_with(member.held_by, 'job ') OR starts_with(member.held_by, 'batch '), false))
                            ))) LIMIT (SELECT NULL::bigint)) AS parent (id)
                        )
                        SELECT FROM needed
                        WHERE CASE WHEN ((SELECT probed.id FROM job_batches AS probed WHERE probed.id = needed.id) IS NOT NULL) THEN coalesce(
                            (SELECT true FROM job_batches WHERE job_batches.id = needed.id AND job_batches.purged > 0),
                            (SELECT true FROM pgjobs_batch_outcomes AS kept WHERE kept.batch_id = needed.id AND (kept.status > 'completed' AND NOT (kept.fingerprint IS NOT DISTINCT FROM 'unneeded')) LIMIT 1),
                            (
                                SELECT true
                                FROM jobs_completed AS member
                                WHERE member.batch_id = needed.id AND member.completed_at >= '-infinity' AND (member.status > 'completed' AND NOT (member.fingerprint IS NOT DISTINCT FROM 'unneeded'))
                                LIMIT 1
                            ),
                            false
                        ) ELSE coalesce(
                            (
                                SELECT CASE WHEN jobs_active.cancel_requested THEN NOT ((own.meta ? 'former_key') IS TRUE OR (
                                    SELECT latest.job_id
                                    FROM (
                                        SELECT kept.job_id, kept.taken_at
                                        FROM job_keys AS kept
                                        WHERE kept.tenant_id = own.tenant_id
                                            AND kept.job_name = own.job_name
                                            AND kept.idempotency_key = ANY (ARRAY[coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))), coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                    || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))) || ' all', coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                        || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))) || ' ' || own.id])
                                            AND (kept.expires_at > statement_timestamp()) IS TRUE
                                        ORDER BY kept.taken_at DESC, kept.job_id = own.id DESC, kept.job_id DESC
                                        LIMIT 1
                                    ) AS latest
                                    WHERE latest.job_id <> own.id
                                        AND CASE
                                            WHEN own.meta ? 'former_key' THEN true
                                            WHEN coalesce(starts_with(own.meta ->> 'key_gate', 'debounce '), false) AND own.generation = 0
                                                THEN (latest.taken_at, latest.job_id) > (coalesce(own.started_at, own.created_at), own.id)
                                                    OR latest.job_id > own.id AND ((SELECT sent.job_id FROM pgjobs_messages AS sent WHERE sent.job_id = own.id LIMIT 1) IS NOT NULL)
                                            ELSE (latest.taken_at, latest.job_id) > (own.created_at, own.id)
                                        END
                                ) IS NOT NULL) ELSE ((jobs_active.meta ?& ARRAY['forfeited', 'expired_key']) IS TRUE) END
                                FROM jobs_active
                                CROSS JOIN LATERAL (
                                    SELECT jobs_active.id, jobs_active.tenant_id, jobs_active.job_name, jobs_active.idempotency_key, jobs_active.meta,
                                        jobs_active.created_at, jobs_active.started_at, 1 AS generation
                                ) AS own
                                WHERE jobs_active.id = needed.id
                            ),
                            (
                                SELECT (saved.status > 'completed' AND NOT (saved.fingerprint IS NOT DISTINCT FROM 'unneeded'))
                                FROM job_dependencies AS saved
                                WHERE saved.parent_id = needed.id AND saved.wants = 'success' AND saved.status IS NOT NULL
                                LIMIT 1
                            ),
                            (SELECT (ended.status > 'completed' AND NOT (ended.fingerprint IS NOT DISTINCT FROM 'unneeded')) FROM pgjobs_find_finished(ARRAY[needed.id] || ARRAY(SELECT parent_table.id FROM ONLY jobs_completed AS parent_table)) AS ended LIMIT 1),
                            true
                        ) END
                    )) THEN
                        WITH freed AS (
                            UPDATE jobs_active AS job
                            SET idempotency_key = NULL,
                                meta = coalesce(job.meta, '{}') || jsonb_strip_nulls(jsonb_build_object('expired_key', job.idempotency_key))
                            WHERE job.id = ANY (ARRAY[job_id])
                            RETURNING job.id, job.meta ->> 'key_gate' AS gate
                        )
                        DELETE FROM job_places
                        USING freed
                        WHERE job_places.gate = freed.gate AND job_places.job_id = freed.id;
                        UPDATE jobs_active
                        SET meta = coalesce(jobs_active.meta, '{}') || jsonb_build_object('forfeited', true)
                        WHERE jobs_active.id = job_id;
                        job_id := NULL;
                        holder_id := NULL;
                        CONTINUE;
                    END IF;
                END IF;
            EXCEPTION WHEN insufficient_privilege THEN
                NULL;
            END;
            BEGIN
                INSERT INTO job_keys (tenant_id, job_name, idempotency_key, job_id, taken_at, expires_at)
                SELECT tenant, need.name, '{}#' || gen_random_uuid(), job.id,
                    statement_timestamp(), statement_timestamp() + interval '1 year'
                FROM jobs_active AS job
                CROSS JOIN jsonb_array_elements_text(job.meta -> 'workflows') AS workflow (id)
                CROSS JOIN concat('pgjobs: needed ', job.id, '/', workflow.id) AS need (name)
                WHERE job.id = job_id
                    AND NOT EXISTS (
                        SELECT FROM job_keys AS kept
                        WHERE kept.tenant_id = tenant AND kept.job_name = need.name AND starts_with(kept.idempotency_key, '{}#')
                    );
            EXCEPTION WHEN insufficient_privilege THEN
                NULL;
            END;
            RETURN job_id;
        END IF;
    END LOOP;
END
$$;

CREATE FUNCTION pgjobs_read_finished(ids bigint[]) RETURNS SETOF jobs_completed LANGUAGE plpgsql STABLE ROWS 10 AS $$
DECLARE
    day record;
BEGIN
    FOR day IN
        SELECT array_agg(id) AS ids, min(completed_at) AS since, max(completed_at) AS until
        FROM pgjobs_find_finished(ids)
        GROUP BY date_trunc('day', completed_at, 'UTC')
    LOOP
        RETURN QUERY EXECUTE 'SELECT * FROM jobs_completed WHERE id = ANY ($1)
            AND (completed_at BETWEEN $2 AND $3 OR completed_at = ''infinity'')' USING day.ids, day.since, day.until;
    END LOOP;
END
$$;

CREATE FUNCTION enqueue_hook(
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
    older_job jsonb;
    inherited jsonb;
    tags jsonb;
BEGIN
    SELECT * INTO hook FROM job_hooks WHERE job_hooks.job_name = ended_name;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    older_job := ended_meta -> 'older_job';
    IF older_job IS NULL AND ended_version < greatest(
        hook.version,
        (SELECT declared.payload_version FROM pgjobs_declarations AS declared WHERE declared.job_name = ended_name)
    ) THEN
        older_job := jsonb_build_array(ended_name, ended_version);
    END IF;
    hook_id := pgjobs_enqueue(
        hook.hook_name,
        (
            SELECT coalesce(jsonb_object_agg(given.key, given.value), '{}')
            FROM jsonb_each(ended_arguments) AS given
            WHERE hook.arguments IS NULL OR older_job IS NOT NULL OR given.key = ANY (hook.arguments)
        ),
        queue => hook.queue_name,
        priority => hook.priority,
        max_attempts => hook.max_attempts,
        tenant => tenant,
        payload_version => least(ended_version, hook.version)
    );
    SELECT jsonb_object_agg(given.key, given.value)
    INTO inherited
    FROM jsonb_each(CASE WHEN jsonb_typeof(ended_meta) = 'object' THEN ended_meta END) AS given
    WHERE given.key IN ('data', 'language', 'active_zone', 'tenant_key', 'safe_text', 'parent_tags');
    tags := coalesce(ended_meta -> 'tags', '[]') || coalesce(ended_meta -> 'source_tags', '[]');
    IF tags <> '[]' THEN
        inherited := coalesce(inherited, '{}') || jsonb_build_object('source_tags', tags);
    END IF;
    IF older_job IS NOT NULL THEN
        inherited := coalesce(inherited, '{}') || jsonb_build_object('older_job', older_job);
    END IF;
    IF inherited IS NOT NULL THEN
        UPDATE jobs_active AS job SET meta = inherited WHERE job.id = hook_id;
    END IF;
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants, status)
    VALUES (hook_id, ended_id, false, 'failure', ended_status);
    RETURN hook_id;
END
$$;

CREATE FUNCTION pgjobs_after_end(job jobs_completed) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    hook_id bigint;
BEGIN
    IF job.status <> 'completed' THEN
        hook_id := enqueue_hook(
            job.id, job.status, job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta
        );
        IF hook_id IS NOT NULL AND (coalesce(coalesce(job.meta ->> 'shared_key', job.idempotency_key, job.meta ->> 'former_key', job.meta ->> 'expired_key'), job.meta ->> 'key_gate') IS NOT NULL)
            AND (job.meta -> 'schedule' IS NULL OR job.status = 'cancelled' AND job.end_reason <> 'expired')
        THEN
            INSERT INTO job_places (gate, job_id) VALUES (('hook ' || coalesce(job.meta ->> 'key_gate', ('key ' || job.tenant_id || '/'
                || substr(encode(sha256(convert_to(job.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(job.meta ->> 'shared_key', job.idempotency_key, job.meta ->> 'former_key', job.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32)))), hook_id);
        END IF;
    END IF;
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT gate FROM pgjobs_gates_of(job.id, job.tenant_id, job.batch_id, job.group_key);
    RETURN job.batch_id;
END
$$;

SELECT setval('jobs_epoch', 1),
    setval('jobs_epoch_low', 1),
    setval('jobs_running_epoch', 1),
    setval('jobs_running_epoch_low', 1),
    setval('jobs_floors', 1),
    setval('jobs_waiting_floor', 1);

GRANT EXECUTE ON FUNCTION pgjobs_override_of, pgjobs_overridden_gates TO PUBLIC;
