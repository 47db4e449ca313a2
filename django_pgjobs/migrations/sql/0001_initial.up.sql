-- 0001_initial: the tables of django-pgjobs.
--
-- A job is one row of jobs_active from the moment its enqueue transaction
-- commits until it has reached a final status. Then the same statement that
-- deletes it from jobs_active inserts it into jobs_completed, so that a job is
-- always in exactly one of the two.
--
--     scheduled ─┐                 ┌─> completed
--     failed ────┼─> pending ─> running ─> dead         (jobs_completed)
--     retryable ─┘      ^          │ └─> cancelled
--     blocked ──────────┘          └─> failed, retryable (back to waiting)
--
-- Who writes what: producers insert into jobs_active; a claim makes pending
-- rows running; only the owner of an attempt (id, fence_token, locked_by and
-- status = 'running') or the reaper may end it; maintenance stages waiting rows
-- whose time has come. Whoever ends an attempt without success writes its row of
-- job_attempts in the same statement; the row of jobs_completed is the record of
-- an attempt that succeeded.
--
-- Names are not qualified: the tables go to the first schema of the search_path.
-- Locks: creates only, none on existing tables.

CREATE TYPE job_status AS ENUM (
    'scheduled',  -- waiting: its time has not come
    'failed',     -- waiting: the last attempt failed, backing off
    'retryable',  -- waiting: given back by its worker, no attempt spent
    'blocked',    -- waiting: for a limit, a group, other jobs or a breaker; see held_by
    'pending',    -- may be claimed now
    'running',    -- owned by a worker under a lease
    'completed',  -- final: succeeded
    'dead',       -- final: will not run again by itself
    'cancelled'   -- final: ended on request, or expired
);

-- One sequence of ids for jobs_active and jobs_completed: an id is never reused.
CREATE SEQUENCE jobs_id AS bigint NO CYCLE CACHE 1;

-- High bits of every fence token. CACHE 1: a cached sequence is not monotonic
-- between sessions.
CREATE SEQUENCE jobs_fence AS bigint NO CYCLE CACHE 1;

-- The epochs of pending rows, the first column of the claim index. Claims look at
-- jobs_epoch_low.last_value up to jobs_epoch.last_value, nearly always the same number, and at
-- the epochs kept. Sequences, because reading one is not subject to a snapshot and writes
-- no row version. They are moved with setval only: nextval logs ahead and would jump
-- after a crash.
CREATE SEQUENCE jobs_epoch AS bigint NO CYCLE CACHE 1;
CREATE SEQUENCE jobs_epoch_low AS bigint NO CYCLE CACHE 1;

-- The same of running rows, of which there are never many: their epochs move apart from those
-- of pending rows, however long the backlog is. Only what claims and counts running rows reads
-- them: see list_claims.
CREATE SEQUENCE jobs_running_epoch AS bigint NO CYCLE CACHE 1;
CREATE SEQUENCE jobs_running_epoch_low AS bigint NO CYCLE CACHE 1;

-- Which rows of claim_floors count.
CREATE SEQUENCE jobs_floors AS bigint NO CYCLE CACHE 1;

-- Where the stager begins to look, in microseconds since 1970; 1 while nothing holds back vacuum.
CREATE SEQUENCE jobs_waiting_floor AS bigint NO CYCLE CACHE 1;

SELECT setval('jobs_epoch', 1),
    setval('jobs_epoch_low', 1),
    setval('jobs_running_epoch', 1),
    setval('jobs_running_epoch_low', 1),
    setval('jobs_floors', 1),
    setval('jobs_waiting_floor', 1);

-- The CHECK constraints of jobs_active. PostgreSQL parses those of a table anew for each statement that
-- writes a row, prepared or not, but a function only once in a session: that saves a single enqueue nearly a
-- tenth of its time. And this error does not quote the row, with the job's arguments, in the server's log.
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

CREATE TABLE jobs_active (
    id                bigint      NOT NULL DEFAULT nextval('jobs_id'),
    tenant_id         bigint      NOT NULL DEFAULT 0,
    epoch             bigint      NOT NULL,
    fence_token       bigint,
    created_at        timestamptz NOT NULL,
    scheduled_at      timestamptz NOT NULL,
    expires_at        timestamptz,
    started_at        timestamptz,
    locked_at         timestamptz,
    lease_expires     timestamptz,
    status            job_status  NOT NULL,
    attempt           integer     NOT NULL DEFAULT 0,
    max_attempts      integer     NOT NULL DEFAULT 3,
    claims            integer     NOT NULL DEFAULT 0,
    generation        integer     NOT NULL DEFAULT 0,
    -- What a step of priority is worth, in milliseconds of waiting: 2^46, two thousand years,
    -- for strict order, or the queue's priority_aging.
    priority_worth    bigint      NOT NULL DEFAULT 70368744177664,
    -- The order in which a tenant's jobs are claimed: a priority is so many milliseconds of
    -- head start. Stored, so that jobs age without anything being written. Not by extract(), whose
    -- numeric is slow to compute.
    claim_order       bigint      NOT NULL GENERATED ALWAYS AS (
        (date_part('epoch', scheduled_at - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint
        - priority * priority_worth
    ) STORED,
    priority          smallint    NOT NULL DEFAULT 0,
    payload_version   smallint    NOT NULL DEFAULT 1,
    -- Processes lost with the job in flight since an attempt last ended in order.
    losses            smallint    NOT NULL DEFAULT 0,
    cancel_requested  boolean     NOT NULL DEFAULT false,
    -- By whom and why; kept with the finished job.
    cancel_reason     text,
    -- Let through a half-open breaker, to see how it fares.
    is_probe          boolean     NOT NULL DEFAULT false,
    job_name          text        NOT NULL,
    queue_name        text        NOT NULL DEFAULT 'default',
    locked_by         text,
    idempotency_key   text,
    -- Of a tenant's jobs with one key, only one runs at a time, in the order of job_places.
    group_key         text,
    -- The batch that it is a member of; its own id where it is in none and somebody waits for it.
    batch_id          bigint,
    -- What a blocked job waits for, its kind first: 'breaker sendgrid', 'limit stripe',
    -- 'group 7/ledger', 'job 17', 'batch 18'.
    held_by           text        COLLATE "C",
    -- How much of a limit it has waited for; stays when it is unblocked.
    held_cost         integer,
    payload           jsonb       NOT NULL DEFAULT '{}',
    meta              jsonb,
    -- What the handler has reported last.
    progress          jsonb,

    CONSTRAINT jobs_active_pkey PRIMARY KEY (id),
    CONSTRAINT jobs_active_rules CHECK (
        check_job(
            status, num_nonnulls(fence_token, locked_by, locked_at, lease_expires),
            attempt, max_attempts, claims, generation, priority_worth, cancel_requested, progress, held_by,
            job_name, queue_name, idempotency_key, group_key
        )
    )
) WITH (
    -- Room on each page for the renewal of leases, which touches no indexed
    -- column and so can stay on the page (a HOT update).
    fillfactor = 70,
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_insert_scale_factor = 0.0,
    autovacuum_vacuum_insert_threshold = 50000,
    autovacuum_vacuum_cost_delay = 0,
    autovacuum_analyze_scale_factor = 0.0,
    autovacuum_analyze_threshold = 20000
);
ALTER SEQUENCE jobs_id OWNED BY NONE;

-- The claim walks this index: one epoch, one queue, tenant by tenant.
CREATE INDEX jobs_active_claim ON jobs_active
    (epoch, queue_name, tenant_id, claim_order, id)
    WHERE status = 'pending';

-- Counts of what a tenant has running, and the reaper. lease_expires is left
-- out on purpose: a renewal then updates no index.
CREATE INDEX jobs_active_running ON jobs_active
    (epoch, tenant_id, queue_name)
    WHERE locked_at IS NOT NULL;

-- The stager: which waiting job is due next.
CREATE INDEX jobs_active_waiting ON jobs_active (scheduled_at)
    WHERE status IN ('scheduled', 'failed', 'retryable');

CREATE INDEX jobs_active_expiry ON jobs_active (expires_at)
    WHERE expires_at IS NOT NULL;

-- Unique while the job is unfinished.
CREATE UNIQUE INDEX jobs_active_idempotency ON jobs_active
    (tenant_id, job_name, idempotency_key)
    WHERE idempotency_key IS NOT NULL;

-- What each breaker holds, in the order in which it lets probes through.
CREATE INDEX jobs_active_held_by ON jobs_active (held_by, (max_attempts = 1), claims, id)
    WHERE held_by IS NOT NULL;

-- A line for each thing that jobs wait for, in which each tenant has its own part.
CREATE INDEX jobs_active_lines ON jobs_active (held_by, tenant_id, claim_order, id)
    WHERE held_by IS NOT NULL;

-- Who is left of a batch.
CREATE INDEX jobs_active_batch ON jobs_active (batch_id, id) WHERE batch_id IS NOT NULL;

-- Epochs of pending rows below jobs_epoch_low that are not empty: a backlog too long to be
-- moved. No row is ever added to them.
CREATE TABLE kept_epochs (
    epoch  bigint  NOT NULL,

    CONSTRAINT kept_epochs_pkey PRIMARY KEY (epoch)
);

-- Where the pending rows of a kept epoch begin: a claim starts there, behind the entries of what
-- was claimed before. Never changed: each time all of them are written anew, under the next
-- generation, so that reading them costs the same however long vacuum is held back.
CREATE TABLE claim_floors (
    generation   bigint  NOT NULL,
    epoch        bigint  NOT NULL,
    tenant_id    bigint  NOT NULL,
    claim_order  bigint  NOT NULL,
    job_id       bigint  NOT NULL,
    queue_name   text    NOT NULL,

    CONSTRAINT claim_floors_pkey PRIMARY KEY (generation, epoch, queue_name, tenant_id)
);

CREATE TABLE jobs_completed (
    id                bigint      NOT NULL,
    tenant_id         bigint      NOT NULL,
    fence_token       bigint,
    created_at        timestamptz NOT NULL,
    scheduled_at      timestamptz NOT NULL,
    expires_at        timestamptz,
    started_at        timestamptz,
    locked_at         timestamptz,
    completed_at      timestamptz NOT NULL,
    status            job_status  NOT NULL,
    attempt           integer     NOT NULL,
    max_attempts      integer     NOT NULL,
    claims            integer     NOT NULL,
    generation        integer     NOT NULL,
    priority          smallint    NOT NULL,
    payload_version   smallint    NOT NULL,
    job_name          text        NOT NULL,
    queue_name        text        NOT NULL,
    locked_by         text,
    idempotency_key   text,
    group_key         text,
    batch_id          bigint,
    error_class       text,
    error_message     text,
    fingerprint       text,
    payload           jsonb       NOT NULL,
    result            jsonb,
    -- What the handler of a success has logged, where that is kept.
    log               text,
    meta              jsonb,

    CONSTRAINT jobs_completed_pkey PRIMARY KEY (id, completed_at),
    CONSTRAINT jobs_completed_status CHECK (status >= 'completed')
) PARTITION BY RANGE (completed_at);

-- What people filter history by; each ends in id, the order of the lists.
CREATE INDEX jobs_completed_job ON jobs_completed (job_name, id);
CREATE INDEX jobs_completed_queue ON jobs_completed (queue_name, id);
CREATE INDEX jobs_completed_tenant ON jobs_completed (tenant_id, id) WHERE tenant_id <> 0;
CREATE INDEX jobs_completed_unsuccessful ON jobs_completed (status, id) WHERE status > 'completed';
-- With status and time, so that a large batch is counted in the index alone.
CREATE INDEX jobs_completed_batch ON jobs_completed (batch_id, id) INCLUDE (status, completed_at)
    WHERE batch_id IS NOT NULL;
-- Likewise the jobs that are dead of one error.
CREATE INDEX jobs_completed_fingerprint ON jobs_completed (fingerprint, id) INCLUDE (status, completed_at)
    WHERE fingerprint IS NOT NULL;

-- A net: a completion can never fail for want of a partition. Empty in health.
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
    -- Of the worker's code; empty where it was not known.
    release        text        NOT NULL DEFAULT '',
    log            text,

    CONSTRAINT job_attempts_pkey PRIMARY KEY (job_id, claim, finished_at),
    CONSTRAINT job_attempts_outcome CHECK (
        outcome IN ('failed', 'timeout', 'lost', 'snoozed', 'released', 'cancelled')
    )
) PARTITION BY RANGE (finished_at);

CREATE INDEX job_attempts_fingerprint ON job_attempts (fingerprint, finished_at) INCLUDE (tenant_id)
    WHERE fingerprint IS NOT NULL;

-- The reaper: who else was in flight in a lost process.
CREATE INDEX job_attempts_lost ON job_attempts (worker_id) WHERE outcome = 'lost';

CREATE TABLE job_attempts_default PARTITION OF job_attempts DEFAULT;

-- A bound on the history that the planner can prune partitions by. With statement_timestamp() it plans for
-- months of them, which takes ten times as long as the query. IMMUTABLE is untrue, and makes it call the
-- function while it plans. So pass a parameter: of a literal, a plan that is kept would keep the time.
CREATE FUNCTION time_ago(age interval) RETURNS timestamptz LANGUAGE sql IMMUTABLE AS $$
    SELECT statement_timestamp() - age
$$;

-- When a finished job has ended; null if there is none. An id tells no partition, so a look for one plans them
-- all, each time. With completed_at = end_of_job(id) beside it, only one is planned: IMMUTABLE is untrue, as above.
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

-- Kinds of errors that are known and raise no problem: in this release, and while no more than ten
-- times as many jobs die of them in a day as had by then.
CREATE TABLE muted_errors (
    fingerprint  text        NOT NULL,
    muted_at     timestamptz NOT NULL,
    muted_by     text        NOT NULL,
    release      text        NOT NULL,
    jobs         integer     NOT NULL,

    CONSTRAINT muted_errors_pkey PRIMARY KEY (fingerprint)
);

CREATE TABLE queue_config (
    queue_name  text        NOT NULL,
    paused      boolean     NOT NULL DEFAULT false,
    paused_at   timestamptz,
    paused_by   text        NOT NULL DEFAULT '',
    pause_reason  text      NOT NULL DEFAULT '',
    -- When maintenance resumes it; null: when somebody does.
    paused_until  timestamptz,
    -- How long a job has to wait to count as much as a job of the next higher priority that
    -- has just come; null for strict order.
    priority_aging  interval,
    -- How long its jobs may be pending; null for five minutes.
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

CREATE TABLE tenant_config (
    tenant_id            bigint   NOT NULL,
    max_concurrent_jobs  integer,
    quota_weight         integer  NOT NULL DEFAULT 10,
    priority_boost       smallint NOT NULL DEFAULT 0,

    CONSTRAINT tenant_config_pkey PRIMARY KEY (tenant_id),
    CONSTRAINT tenant_config_max_concurrent_jobs CHECK (max_concurrent_jobs >= 0),
    CONSTRAINT tenant_config_quota_weight CHECK (quota_weight BETWEEN 1 AND 1000),
    CONSTRAINT tenant_config_priority_boost CHECK (priority_boost BETWEEN -10 AND 10)
);

-- Tenants that have a cap of 0 while they are moved between shards, and what they had before.
CREATE TABLE tenant_holds (
    tenant_id            bigint       NOT NULL,
    held_at              timestamptz  NOT NULL DEFAULT statement_timestamp(),
    had_config           boolean      NOT NULL,
    max_concurrent_jobs  integer,

    CONSTRAINT tenant_holds_pkey PRIMARY KEY (tenant_id)
);

-- How many jobs producers may enqueue in a minute, and have pending. Read where PGJOBS["QUOTAS"] is on.
CREATE TABLE enqueue_quotas (
    id                      bigint       GENERATED BY DEFAULT AS IDENTITY,
    -- Which jobs it bounds together. Null for those of all tenants, empty for all queues.
    tenant_id               bigint,
    queue_name              text         NOT NULL DEFAULT '',
    -- Refused are only jobs of a lower priority; null for all.
    below_priority          smallint,
    max_enqueue_per_minute  integer,
    max_pending_jobs        integer,
    -- Written by maintenance.
    pending_jobs            integer,
    counted_at              timestamptz,

    CONSTRAINT enqueue_quotas_pkey PRIMARY KEY (id),
    CONSTRAINT enqueue_quotas_numbers CHECK (least(max_enqueue_per_minute, max_pending_jobs) >= 0)
) WITH (fillfactor = 70);

CREATE INDEX enqueue_quotas_tenant ON enqueue_quotas (tenant_id);

-- What each server process has enqueued towards a quota in a second. Worth nothing after a crash.
CREATE UNLOGGED TABLE enqueue_counts (
    quota_id    bigint       NOT NULL,
    counted_at  timestamptz  NOT NULL,
    backend     integer      NOT NULL,
    jobs        bigint       NOT NULL,

    CONSTRAINT enqueue_counts_pkey PRIMARY KEY (quota_id, counted_at, backend)
) WITH (
    fillfactor = 50,
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX enqueue_counts_age ON enqueue_counts (counted_at);

-- How many more jobs a claim may start of a tenant with a cap; none while another claim does so. Whoever
-- has the tenant's advisory lock is the only one who may. Each statement of a volatile function in
-- PL/pgSQL has a snapshot of its own: so the count is younger than the lock, and misses no claim that
-- was committed before. In the claim itself it would be older.
-- Not a lock of the tenant's row: an open transaction that has changed it would stop all the tenant's jobs.
-- The class is 'jcap' in ASCII. Tenants share 4,096 locks, so that claims cannot fill the server's table of them.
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

-- A lower cap comes either before a claim or after it. The lock of room_under_cap is taken only when the
-- change commits, so that a transaction which stays open holds up nothing.
CREATE FUNCTION wait_for_claim() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1784897904, (NEW.tenant_id & 4095)::integer);
    RETURN NULL;
END
$$;
CREATE CONSTRAINT TRIGGER tenant_config_cap_lowered AFTER UPDATE ON tenant_config
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.max_concurrent_jobs < OLD.max_concurrent_jobs)
    EXECUTE FUNCTION wait_for_claim();

-- The tenants with pending jobs in a queue, from one on and round to it, with the place of the first
-- job of each in each epoch; none while the queue is paused. For the two claims: the planner puts it into
-- them as if it were written there.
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

CREATE TABLE cron_schedules (
    id               bigint      GENERATED BY DEFAULT AS IDENTITY,
    name             text        NOT NULL,
    job_name         text        NOT NULL,
    cron_expression  text        NOT NULL,
    timezone         text        NOT NULL DEFAULT 'UTC',
    tenant_id        bigint      NOT NULL DEFAULT 0,
    -- Empty or null for what the job's declaration says.
    queue_name       text        NOT NULL DEFAULT '',
    priority         smallint,
    max_attempts     integer,
    payload          jsonb       NOT NULL DEFAULT '{}',
    payload_version  smallint    NOT NULL DEFAULT 1,
    -- What to do about slots that were missed, and while the last job is unfinished.
    catch_up         text        NOT NULL DEFAULT 'skip',
    catch_up_limit   integer     NOT NULL DEFAULT 100,
    overlap          text        NOT NULL DEFAULT 'allow',
    -- Its jobs start up to so much later than their slots.
    jitter           interval    NOT NULL DEFAULT '0',
    -- They never start when they are so much later than that; null for no limit.
    expires          interval,
    -- False while an operator pauses it.
    enabled          boolean     NOT NULL DEFAULT true,
    -- The code base that declares it; empty for one that people have made.
    owner            text        NOT NULL DEFAULT '',
    removed_at       timestamptz,
    -- Slots at or before these two never fire: when it was made, changed or resumed, and the
    -- last slot dealt with. Slots are dealt with in order, so the second alone makes each of
    -- them unique for good.
    active_since     timestamptz NOT NULL DEFAULT statement_timestamp(),
    last_slot_at     timestamptz,
    -- When to look at it; null for at once.
    next_run_at      timestamptz,
    -- A slot that waits for the last job to finish.
    queued_slot_at   timestamptz,
    last_run_at      timestamptz,
    last_job_id      bigint,
    -- Why it cannot be fired; empty in health.
    problem          text        NOT NULL DEFAULT '',
    created_at       timestamptz NOT NULL DEFAULT statement_timestamp(),

    CONSTRAINT cron_schedules_pkey PRIMARY KEY (id),
    CONSTRAINT cron_schedules_name UNIQUE (name, tenant_id),
    -- What jobs_active demands of its rows, so that no schedule makes a batch of slots fail.
    CONSTRAINT cron_schedules_names CHECK (
        octet_length(name) BETWEEN 1 AND 255
        AND octet_length(job_name) BETWEEN 1 AND 255
        AND octet_length(queue_name) <= 63
    ),
    CONSTRAINT cron_schedules_max_attempts CHECK (max_attempts BETWEEN 1 AND 10000),
    CONSTRAINT cron_schedules_catch_up CHECK (
        catch_up IN ('skip', 'catch_up', 'collapse') AND catch_up_limit BETWEEN 1 AND 1000
    ),
    -- To catch up is to let jobs of one schedule overlap.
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

-- What became of each slot, for as long as history is kept.
CREATE TABLE cron_runs (
    schedule_id  bigint      NOT NULL,
    -- For a run by hand, when it was asked for.
    slot_at      timestamptz NOT NULL,
    recorded_at  timestamptz NOT NULL DEFAULT statement_timestamp(),
    -- Null where the slot was skipped because a job of the schedule was unfinished.
    job_id       bigint,
    kind         text        NOT NULL DEFAULT 'slot',

    CONSTRAINT cron_runs_pkey PRIMARY KEY (schedule_id, slot_at),
    CONSTRAINT cron_runs_kind CHECK (
        kind IN ('slot', 'manual', 'skipped') AND (kind = 'skipped') = (job_id IS NULL)
    )
);

CREATE INDEX cron_runs_recorded ON cron_runs (recorded_at);

-- Circuit breakers. Workers write what the code declares, maintenance what follows from outcomes,
-- operators what they decide.
CREATE TABLE breakers (
    name           text        NOT NULL,
    -- Of a key, such as 'webhooks/"example.com"': the breaker that the code declares. Null for that itself.
    -- Keys have a row while they fail, and no job_names: only the worker knows the key of a job.
    keyed_by       text,
    job_names      text[]      NOT NULL,
    state          text        NOT NULL DEFAULT 'closed',
    reason         text        NOT NULL DEFAULT '',
    changed_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
    changed_by     text        NOT NULL DEFAULT '',
    -- Since when it has not been closed, however many probes have failed.
    opened_at      timestamptz,
    -- When the next probes are let through; null: not before somebody closes it.
    retry_at       timestamptz,
    failure_ratio  float8      NOT NULL,
    minimum        integer     NOT NULL,
    period         interval    NOT NULL,
    cooldown       interval    NOT NULL,
    probes         integer     NOT NULL,

    CONSTRAINT breakers_pkey PRIMARY KEY (name),
    CONSTRAINT breakers_state CHECK (state IN ('closed', 'open', 'half_open')),
    CONSTRAINT breakers_retry_at CHECK (retry_at IS NULL OR state <> 'closed')
);

-- Claims read it: empty in health.
CREATE INDEX breakers_open ON breakers (name) WHERE state <> 'closed' AND keyed_by IS NULL;

-- How many keys a breaker has.
CREATE INDEX breakers_keys ON breakers (keyed_by) WHERE keyed_by IS NOT NULL;

-- What workers saw of late, of each breaker and each job with a retry budget: worth nothing after a
-- crash.
CREATE UNLOGGED TABLE outcome_counts (
    subject    text        NOT NULL,
    counted_at timestamptz NOT NULL,
    worker_id  text        NOT NULL,
    successes  integer     NOT NULL,
    failures   integer     NOT NULL,

    CONSTRAINT outcome_counts_pkey PRIMARY KEY (subject, counted_at, worker_id)
);

-- Maintenance drops the oldest.
CREATE INDEX outcome_counts_age ON outcome_counts (counted_at);

-- Who has done what to jobs and their configuration: a row for each act, in its transaction.
CREATE TABLE admin_audit_log (
    id        bigint      GENERATED BY DEFAULT AS IDENTITY,
    acted_at  timestamptz NOT NULL DEFAULT now(),
    actor     text        NOT NULL,
    -- The client's address in the admin, else the host of the process.
    origin    text        NOT NULL DEFAULT '',
    act       text        NOT NULL,
    subject   text        NOT NULL,
    jobs      integer,
    -- Whom it concerns; null for all. Operators who are limited to some tenants see no other acts.
    tenants   bigint[],
    reason    text        NOT NULL DEFAULT '',
    details   jsonb       NOT NULL DEFAULT '{}',
    -- The entry of the request, for a batch of a bulk act.
    part_of   bigint,

    CONSTRAINT admin_audit_log_pkey PRIMARY KEY (id)
);

-- What people have asked for, without the batches.
CREATE INDEX admin_audit_log_requests ON admin_audit_log (id) WHERE part_of IS NULL;
CREATE INDEX admin_audit_log_actor ON admin_audit_log (actor, id);
CREATE INDEX admin_audit_log_subject ON admin_audit_log (subject, id);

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

CREATE TRIGGER admin_audit_log_is_append_only
    BEFORE UPDATE OR DELETE ON admin_audit_log
    FOR EACH ROW EXECUTE FUNCTION refuse_to_change_log();

-- What maintenance has found last about the database, in a single row.
CREATE UNLOGGED TABLE database_state (
    id       smallint    NOT NULL DEFAULT 1,
    read_at  timestamptz NOT NULL,
    facts    jsonb       NOT NULL,

    CONSTRAINT database_state_pkey PRIMARY KEY (id),
    CONSTRAINT database_state_id CHECK (id = 1)
);

-- Acts on many jobs, which maintenance works through in batches: what was asked, and how far it is. A
-- batch and its count are written in one transaction, so that no job is dealt with twice.
CREATE TABLE bulk_acts (
    -- That of its entry in the audit log.
    id          bigint      NOT NULL,
    act         text        NOT NULL,
    asked_at    timestamptz NOT NULL DEFAULT statement_timestamp(),
    asked_by    text        NOT NULL,
    reason      text        NOT NULL,
    -- Which jobs, and what is done to them.
    wanted      jsonb       NOT NULL,
    options     jsonb       NOT NULL DEFAULT '{}',
    -- Those that the user was limited to; null for all.
    tenants     bigint[],
    -- Jobs a second; null for as fast as can be.
    rate        float8,
    -- So many first, and the others when those are completed; 0 for no trial.
    trial       integer     NOT NULL DEFAULT 0,
    -- The share of redriven jobs that may fail again before it stops; null for any.
    tolerance   float8,
    -- How many matched when it was asked for.
    total       integer     NOT NULL,
    -- Jobs with a higher id came later, and are left alone. Those up to after_id are dealt with.
    until_id    bigint      NOT NULL,
    after_id    bigint      NOT NULL DEFAULT 0,
    done        integer     NOT NULL DEFAULT 0,
    skipped     integer     NOT NULL DEFAULT 0,
    -- The last jobs that it has redriven: their ends decide whether it goes on.
    watched     bigint[]    NOT NULL DEFAULT '{}',
    stepped_at  timestamptz NOT NULL DEFAULT statement_timestamp(),
    ended_at    timestamptz,
    -- Why it was stopped early; empty if it was not. As facts, so that it can be translated: {"by": "anna"},
    -- {"dead": 1, "of": 5} in a trial, {"failed": 2, "of": 20} later.
    stopped     jsonb       NOT NULL DEFAULT '{}',

    CONSTRAINT bulk_acts_pkey PRIMARY KEY (id),
    CONSTRAINT bulk_acts_pace CHECK (rate > 0 AND trial >= 0 AND tolerance BETWEEN 0 AND 1)
) WITH (fillfactor = 50);

CREATE INDEX bulk_acts_unfinished ON bulk_acts (id) WHERE ended_at IS NULL;

-- What each queue did in each minute, for charts. Workers add to it with each heartbeat; maintenance
-- notes what is pending, and removes what is older than a day.
CREATE UNLOGGED TABLE queue_minutes (
    minute      timestamptz NOT NULL,
    queue_name  text        NOT NULL,
    completed   integer     NOT NULL DEFAULT 0,
    failed      integer     NOT NULL DEFAULT 0,
    dead        integer     NOT NULL DEFAULT 0,
    -- Jobs whose first attempt began.
    started     integer     NOT NULL DEFAULT 0,
    -- Null where nobody looked, or there were more than are counted.
    pending     integer,

    CONSTRAINT queue_minutes_pkey PRIMARY KEY (minute, queue_name)
);

-- What workers have measured: histograms of times, and counts. A worker appends what it has added up
-- in memory, so that none waits for another; maintenance merges rows of one kind. Their sums never go
-- down, as Prometheus needs it, so the table is logged, and times are whole numbers.
CREATE TABLE job_statistics (
    id            bigint  GENERATED ALWAYS AS IDENTITY,
    -- wait, claim, dead, lost, or the outcome of attempts that took so long.
    kind          text    NOT NULL,
    queue_name    text    NOT NULL,
    -- Empty for claims.
    job_name      text    NOT NULL,
    -- Upper bound of the bucket, in seconds; 0 for a mere count.
    bound         float8  NOT NULL,
    count         bigint  NOT NULL,
    microseconds  bigint  NOT NULL,

    CONSTRAINT job_statistics_pkey PRIMARY KEY (id)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

-- Limits: how many jobs at a time, and how many in a period. Workers write what the code declares;
-- operators may put something else in its place. 0 closes a limit.
CREATE TABLE limits (
    name                 text      NOT NULL,
    at_a_time            integer,
    per_period           integer,
    period               interval  NOT NULL DEFAULT '1 minute',
    at_a_time_override   integer,
    per_period_override  integer,

    CONSTRAINT limits_pkey PRIMARY KEY (name),
    CONSTRAINT limits_numbers CHECK (
        least(at_a_time, per_period, at_a_time_override, per_period_override) >= 0
        AND period BETWEEN interval '1 millisecond' AND interval '1000 days'
    )
);

-- Who is inside a limit. A seat counts while the very attempt runs that took it, so nobody has to
-- give it back, and none can be given back twice. Maintenance and workers sweep up what is left.
CREATE TABLE job_seats (
    gate         text     COLLATE "C" NOT NULL,
    fence_token  bigint   NOT NULL,
    job_id       bigint   NOT NULL,
    cost         integer  NOT NULL,

    CONSTRAINT job_seats_pkey PRIMARY KEY (gate, fence_token)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

-- The meter of each limit of so many in a period: what it says now, less what it said a period
-- ago, has been used since then.
CREATE TABLE limit_uses (
    gate        text        COLLATE "C" NOT NULL,
    used_at     timestamptz NOT NULL,
    total       bigint      NOT NULL,
    cost        bigint      NOT NULL,
    -- When nobody needs to know any more.
    expires_at  timestamptz NOT NULL,

    CONSTRAINT limit_uses_pkey PRIMARY KEY (gate, used_at, total)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX limit_uses_expiry ON limit_uses (expires_at);

-- How much room a limit has. Its period is counted a little longer than declared: a service counts the
-- calls when they arrive, some milliseconds after we have let each begin, and not all equally late.
-- For the two statements that need to know: the planner puts it into
-- them as if it were written there. No row where there is no such limit; null for no bound.
CREATE FUNCTION room_of_limit(asked_gate text, asked_at timestamptz)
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

-- The order within each group. A job that has begun has a place below zero, so that it comes
-- first. A table of its own, so that jobs without a group pay nothing for it.
-- Places below 2^40 are for jobs that come from another shard, and go before those that are here.
CREATE SEQUENCE jobs_place AS bigint START 1099511627776 NO CYCLE CACHE 1;
CREATE TABLE job_places (
    gate    text    COLLATE "C" NOT NULL,
    place   bigint  NOT NULL DEFAULT nextval('jobs_place'),
    job_id  bigint  NOT NULL,

    CONSTRAINT job_places_pkey PRIMARY KEY (gate, place)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

-- Places are given out when transactions commit: of two that wait for one another, the one that
-- goes first has the lower place, whenever it has enqueued.
CREATE FUNCTION give_place() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    UPDATE job_places
    SET place = nextval('jobs_place')
    WHERE job_places.gate = NEW.gate
        AND job_places.place = NEW.place;
    RETURN NULL;
END
$$;
CREATE CONSTRAINT TRIGGER job_places_given AFTER INSERT ON job_places
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.place >= 1099511627776)
    EXECUTE FUNCTION give_place();

-- Jobs that one can wait for together. Their ids are of the sequence of jobs.
CREATE TABLE job_batches (
    id          bigint      NOT NULL DEFAULT nextval('jobs_id'),
    name        text        NOT NULL DEFAULT '',
    created_at  timestamptz NOT NULL DEFAULT statement_timestamp(),
    -- Jobs that count as members, though their rows do not say so: they held the keys of members.
    outsiders   jsonb       NOT NULL DEFAULT '[]',
    -- Members that were deleted without having succeeded.
    purged      integer     NOT NULL DEFAULT 0,

    CONSTRAINT job_batches_pkey PRIMARY KEY (id)
);

-- Which job waits for which other, or for which batch. Kept as long as the job is in the history.
CREATE TABLE job_dependencies (
    job_id     bigint      NOT NULL,
    parent_id  bigint      NOT NULL,
    is_batch   boolean     NOT NULL,
    -- How the parent has to end for the job to run.
    wants      text        NOT NULL,
    -- Of a parent that is in the history no more: how it has ended, and with what.
    status     job_status,
    result     jsonb,

    CONSTRAINT job_dependencies_pkey PRIMARY KEY (job_id, parent_id),
    -- Ids ascend, so no circle can be written.
    CONSTRAINT job_dependencies_order CHECK (parent_id < job_id),
    CONSTRAINT job_dependencies_wants CHECK (wants IN ('success', 'failure', 'end'))
);

CREATE INDEX job_dependencies_parent ON job_dependencies (parent_id);

-- Keys that do not end with their jobs, but after a period (unique_for) or when the job begins
-- (debounce).
CREATE TABLE job_keys (
    tenant_id        bigint       NOT NULL,
    job_name         text         NOT NULL,
    idempotency_key  text         NOT NULL,
    -- The last job that was enqueued with the key.
    job_id           bigint       NOT NULL,
    taken_at         timestamptz  NOT NULL,
    expires_at       timestamptz  NOT NULL,

    CONSTRAINT job_keys_pkey PRIMARY KEY (tenant_id, job_name, idempotency_key)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX job_keys_expiry ON job_keys (expires_at);

-- How far a job has come, in the words of its handler. Not a column of jobs_active: the handler moves
-- it in its own transaction, which would lock the job's row and keep its lease from being renewed.
CREATE TABLE job_cursors (
    job_id       bigint  NOT NULL,
    -- Of the attempt that may move it.
    fence_token  bigint  NOT NULL,
    -- Null before the first save.
    cursor       jsonb,

    CONSTRAINT job_cursors_pkey PRIMARY KEY (job_id)
) WITH (fillfactor = 50);

-- Presence of worker processes: derived, so it need not survive a crash.
CREATE UNLOGGED TABLE job_workers (
    worker_id     text        NOT NULL,
    hostname      text        NOT NULL,
    pid           integer     NOT NULL,
    queues        text[]      NOT NULL,
    concurrency   integer     NOT NULL,
    running       integer     NOT NULL DEFAULT 0,
    -- {"email": {"all": 10, "free": 3}}: jobs of a queue cannot use the pools that run none of them.
    slots         jsonb       NOT NULL DEFAULT '{}',
    started_at    timestamptz NOT NULL,
    heartbeat_at  timestamptz NOT NULL,
    -- The worker listens on this channel; null when it only polls.
    channel       text,
    -- For their jobs it has room and has found nothing: a producer of one wakes it through its
    -- channel.
    idle_queues   text[]      NOT NULL DEFAULT '{}',
    -- Since when it has been idle for these; null while there are none.
    idle_since    timestamptz,
    -- Of its code: PGJOBS["RELEASE"] or the environment's.
    release       text        NOT NULL DEFAULT '',
    -- Resident, of its own process.
    memory_bytes  bigint      NOT NULL DEFAULT 0,
    -- An operator wants it to claim nothing more. Each heartbeat reads it.
    is_draining   boolean     NOT NULL DEFAULT false,

    CONSTRAINT job_workers_pkey PRIMARY KEY (worker_id),
    -- What NOTIFY accepts: with any other channel, each enqueue would fail.
    CONSTRAINT job_workers_channel CHECK (octet_length(channel) BETWEEN 1 AND 63),
    CONSTRAINT job_workers_idle CHECK ((idle_since IS NULL) = (idle_queues = '{}'))
) WITH (fillfactor = 50);

-- Which maintenance process leads. A row and not a session lock, so that it also
-- works behind a pooler in transaction mode.
CREATE UNLOGGED TABLE maintenance_leader (
    name        text        NOT NULL,
    leader_id   text        NOT NULL,
    expires_at  timestamptz NOT NULL,

    CONSTRAINT maintenance_leader_pkey PRIMARY KEY (name)
);

-- Enqueue a job without Python, from a trigger or another language, in the caller's transaction:
-- SELECT pgjobs_enqueue('shop.jobs.send_receipt', '{"order_id": 7}');
-- Returns its id, or that of the unfinished job that holds the key. What @job declares of queue,
-- attempts, keys and version is not known here.
CREATE FUNCTION pgjobs_enqueue(
    job_name         text,
    arguments        jsonb     DEFAULT '{}',
    queue            text      DEFAULT 'default',
    priority         integer   DEFAULT 0,
    max_attempts     integer   DEFAULT 3,
    delay            interval  DEFAULT '0',
    tenant           bigint    DEFAULT 0,
    idempotency_key  text      DEFAULT NULL,
    group_key        text      DEFAULT NULL,
    payload_version  integer   DEFAULT 1
)
RETURNS bigint
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
#variable_conflict use_variable
DECLARE
    due timestamptz := statement_timestamp() + greatest(delay, interval '0');
    job_id bigint;
BEGIN
    IF jsonb_typeof(arguments) IS DISTINCT FROM 'object' THEN
        RAISE EXCEPTION 'The arguments of % must be an object with the names of parameters as keys.', job_name
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    LOOP
        INSERT INTO jobs_active AS job (
            epoch, tenant_id, created_at, scheduled_at, status, max_attempts, priority, priority_worth,
            job_name, queue_name, idempotency_key, group_key, payload, payload_version
        )
        SELECT jobs_epoch.last_value, tenant, statement_timestamp(), due,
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
            job_name, queue, idempotency_key, group_key, arguments, payload_version
        FROM jobs_epoch
        ON CONFLICT DO NOTHING
        RETURNING job.id INTO job_id;
        IF job_id IS NOT NULL THEN
            IF group_key IS NOT NULL THEN
                INSERT INTO job_places (gate, job_id) VALUES ('group ' || tenant || '/' || group_key, job_id);
            END IF;
            RETURN job_id;
        END IF;
        SELECT job.id
        INTO job_id
        FROM jobs_active AS job
        WHERE job.tenant_id = tenant
            AND job.job_name = pgjobs_enqueue.job_name
            AND job.idempotency_key = pgjobs_enqueue.idempotency_key;
        IF job_id IS NOT NULL THEN
            RETURN job_id;
        END IF;
        -- Its holder has finished between the two: the key is free.
    END LOOP;
END
$$;

-- Which job runs when another one has failed for good. Workers write what the code declares, because
-- jobs also end where there is no code: in maintenance and by the hand of an operator.
CREATE TABLE job_hooks (
    job_name      text      NOT NULL,
    hook_name     text      NOT NULL,
    -- The names of those that it takes; null for any.
    arguments     text[],
    queue_name    text      NOT NULL,
    priority      smallint  NOT NULL,
    max_attempts  integer   NOT NULL,
    -- The newest version of the job's arguments that the hook knows.
    version       smallint  NOT NULL DEFAULT 1,

    CONSTRAINT job_hooks_pkey PRIMARY KEY (job_name)
);

-- Enqueue the hook of a job that ends without success. Called by each statement that writes such an
-- end, for each row: so there is one if and only if there is the other.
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
