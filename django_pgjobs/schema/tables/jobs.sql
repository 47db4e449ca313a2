-- Unfinished jobs.
CREATE TABLE jobs_active (
    -- Stays the same when the job moves to the history and back.
    id                 bigint      NOT NULL DEFAULT nextval('jobs_id'),
    -- 0 for none.
    tenant_id          bigint      NOT NULL DEFAULT 0,
    -- The job's epoch in the index of pending or of running jobs. It has no meaning in any other status.
    epoch              bigint      NOT NULL,
    -- The running attempt's fencing token. locked_by, locked_at and lease_expires are its owner, start and lease.
    fence_token        bigint,
    created_at         timestamptz NOT NULL,
    -- The earliest time at which the job may start.
    scheduled_at       timestamptz NOT NULL,
    -- The latest time at which the job may start.
    expires_at         timestamptz,
    -- The start of the first attempt since the job was enqueued or redriven.
    started_at         timestamptz,
    locked_at          timestamptz,
    lease_expires      timestamptz,
    status             job_status  NOT NULL,
    -- The number of attempts used.
    attempt            integer     NOT NULL DEFAULT 0,
    -- The number of attempts allowed.
    -- Also: with 1, the attempt is counted when the handler starts instead of at the claim, and a Celery task is
    -- acknowledged early.
    max_attempts       integer     NOT NULL DEFAULT 3,
    -- How often the job was claimed. A claim that ends with the job being blocked is subtracted again.
    claims             integer     NOT NULL DEFAULT 0,
    -- How often the job was redriven.
    generation         integer     NOT NULL DEFAULT 0,
    -- What one step of priority is worth, in milliseconds of waiting. This is the queue's priority_aging, or 2^46 (two
    -- thousand years) for strict order.
    priority_worth     bigint      NOT NULL DEFAULT 70368744177664,
    -- The order in which a tenant's jobs are claimed: the due time in milliseconds, minus a head start of
    -- priority_worth for each step of priority. Because it depends on the due time, jobs age without any write.
    -- It uses date_part(), because extract() returns a numeric, which is slow to compute.
    claim_order        bigint      NOT NULL GENERATED ALWAYS AS (
        (date_part('epoch', scheduled_at - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint
        - priority * priority_worth
    ) STORED,
    priority           smallint    NOT NULL DEFAULT 0,
    payload_version    smallint    NOT NULL DEFAULT 1,
    -- How many processes have died with the job in flight since one of its attempts last ended normally.
    losses             smallint    NOT NULL DEFAULT 0,
    -- The running attempt was asked to stop.
    cancel_requested   boolean     NOT NULL DEFAULT false,
    -- Who requested the cancellation, and why.
    cancel_reason      text,
    -- A half-open circuit breaker let the job through, to test the service that it calls.
    is_probe           boolean     NOT NULL DEFAULT false,
    job_name           text        NOT NULL,
    queue_name         text        NOT NULL DEFAULT 'default',
    locked_by          text,
    -- Unique per tenant and job name while the job is unfinished.
    idempotency_key    text,
    -- A tenant's jobs with the same key run one at a time, in the order of job_places.
    group_key          text,
    -- The batch that the job is a member of.
    -- Also: the job's own id means that it is in no batch, but has dependents.
    batch_id           bigint,
    -- The gate that blocks it: 'limit NAME' or 'limit NAME/KEY', as in 'limit hourly' and 'limit mail/"x"';
    -- 'group TENANT/KEY', 'job ID', 'batch ID', 'breaker NAME', 'breaker NAME/KEY' or 'job-pause NAME'.
    -- Also: 'key superseded' never opens, and means that the job is about to be cancelled.
    held_by            text        COLLATE "C",
    -- How many permits the job needed from the limit that blocked it. The value stays when the job is unblocked.
    held_cost          integer,
    -- The encoded arguments, in the version payload_version.
    payload            jsonb       NOT NULL DEFAULT '{}',
    -- Tags, the project's metadata, and the other keys of schema/job_meta.py.
    meta               jsonb,
    -- The running attempt's latest progress report.
    progress           jsonb,
    -- Until this time, the job's worker keeps `inspection` up to date.
    inspect_until      timestamptz,
    -- The stack and log of one attempt, with its fencing token and the time.
    inspection         jsonb,
    -- When `current` in `progress` last changed.
    advanced_at        timestamptz,
    -- The end_reason and cause_id to store in the history when the requested cancellation takes effect.
    cancel_end_reason  text,
    cancel_cause_id    bigint,
    -- The `current` in `progress` from which the attempt's speed is measured, and when it was stored.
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

-- The claim walks this index: one epoch, one queue, tenant by tenant.
CREATE INDEX jobs_active_claim ON jobs_active
    (epoch, queue_name, tenant_id, claim_order, id)
    WHERE status = 'pending';

-- The same jobs, for claims by name. The condition is spelled differently so that the planner can't use one of
-- the two indexes for a statement that needs the other.
CREATE INDEX jobs_active_names ON jobs_active
    (epoch, queue_name, tenant_id, job_name, claim_order, id)
    WHERE (status = 'pending') IS TRUE;

-- For counting a tenant's running jobs, and for the reaper. lease_expires is left out on purpose, so that renewing a
-- lease updates no index.
CREATE INDEX jobs_active_running ON jobs_active
    (epoch, tenant_id, queue_name)
    WHERE locked_at IS NOT NULL;

-- The stager uses it to find the waiting job that is due next.
CREATE INDEX jobs_active_waiting ON jobs_active (scheduled_at)
    WHERE status IN ('scheduled', 'failed', 'retryable');

CREATE INDEX jobs_active_expiry ON jobs_active (expires_at)
    WHERE expires_at IS NOT NULL;

-- Unique while the job is unfinished.
CREATE UNIQUE INDEX jobs_active_idempotency ON jobs_active
    (tenant_id, job_name, idempotency_key)
    WHERE idempotency_key IS NOT NULL;

-- The jobs that each circuit breaker blocks, in the order in which it lets them through as probes.
CREATE INDEX jobs_active_held_by ON jobs_active (held_by, (max_attempts = 1), claims, id)
    WHERE held_by IS NOT NULL;

-- The jobs that are blocked at each gate, by tenant.
CREATE INDEX jobs_active_lines ON jobs_active (held_by, tenant_id, claim_order, id)
    WHERE held_by IS NOT NULL;

-- The jobs that are blocked at each limit, by job name, so that unblocking can skip the names that can't use a permit.
CREATE INDEX jobs_active_line_names ON jobs_active (coalesce(held_by, ''), tenant_id, job_name, claim_order, id)
    WHERE starts_with(held_by, 'limit ');

-- Finds the email that waits behind a newsletter at a limit. Other jobs have no entry.
CREATE INDEX jobs_active_mail ON jobs_active (job_name, coalesce(held_by, ''), tenant_id, claim_order, id)
    WHERE job_name IN ('django_pgjobs.mail.send_email', 'django_pgjobs.mail.send_bulk_email');

-- The unfinished members of a batch.
CREATE INDEX jobs_active_batch ON jobs_active (batch_id, id) WHERE batch_id IS NOT NULL;

-- Finds the job for a Celery task id. Other jobs have no entry.
CREATE INDEX jobs_active_celery_task ON jobs_active ((meta ->> 'celery'))
WHERE meta ->> 'celery' IS NOT NULL;

-- Finished jobs, including dead and cancelled ones.
--
-- Columns mean the same as in `jobs_active`. `locked_by`, `locked_at` and `fence_token` are those of the last attempt.
-- There is a partition for each UTC day; see docs/internals/history.md.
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
    -- Also: a redrive of the parent revives a job with DependencyNotMet, and a job with PoisonPill is isolated
    -- after its own redrive.
    error_class      text,
    error_message    text,
    -- Groups similar errors.
    -- Also: 'expired', 'unneeded' and 'expected' are outcomes instead of hashes.
    fingerprint      text,
    payload          jsonb       NOT NULL,
    -- The handler's return value, or why it was not stored.
    result           jsonb,
    -- The log output of the successful attempt, if keep_logs keeps it.
    log              text,
    meta             jsonb,
    -- Why the job is dead or cancelled, or that it completed after it was replaced; see docs/reference/states.md.
    end_reason       text,
    -- The job that caused the end_reason. For 'parent_failed', it can be a batch.
    cause_id         bigint,
    -- The gate that blocked the job when it expired, as in held_by. An erasure clears it, because the name of a gate
    -- can contain arguments.
    cause_gate       text,

    CONSTRAINT jobs_completed_pkey PRIMARY KEY (id, completed_at),
    CONSTRAINT jobs_completed_status CHECK (status >= 'completed')
) PARTITION BY RANGE (completed_at);

-- The columns that users filter the history by. Each index ends in id, by which the lists are sorted.
CREATE INDEX jobs_completed_job ON jobs_completed (job_name, id);

CREATE INDEX jobs_completed_queue ON jobs_completed (queue_name, id);

CREATE INDEX jobs_completed_tenant ON jobs_completed (tenant_id, id) WHERE tenant_id <> 0;

CREATE INDEX jobs_completed_unsuccessful ON jobs_completed (status, id) WHERE status > 'completed';

-- Includes the status and time, so that an index-only scan can count a large batch.
CREATE INDEX jobs_completed_batch ON jobs_completed (batch_id, id) INCLUDE (status, completed_at)
    WHERE batch_id IS NOT NULL;

-- Includes them too, so that an index-only scan can count the jobs with one error.
CREATE INDEX jobs_completed_fingerprint ON jobs_completed (fingerprint, id) INCLUDE (status, completed_at)
    WHERE fingerprint IS NOT NULL;

CREATE TRIGGER jobs_completed_member_ended AFTER INSERT OR UPDATE OF completed_at, batch_id ON jobs_completed
    FOR EACH ROW WHEN (NEW.batch_id <> NEW.id) EXECUTE FUNCTION pgjobs_member_ended();

-- Keeps a missing partition from failing a completion. Normally empty: maintenance creates partitions early.
CREATE TABLE jobs_completed_default PARTITION OF jobs_completed DEFAULT;

-- Unsuccessful attempts.
--
-- The statement that ends the attempt writes its row. There is a partition for each UTC day.
CREATE TABLE job_attempts (
    job_id         bigint      NOT NULL,
    tenant_id      bigint      NOT NULL,
    fence_token    bigint      NOT NULL,
    started_at     timestamptz NOT NULL,
    finished_at    timestamptz NOT NULL,
    -- The job's `claims` during this attempt.
    claim          integer     NOT NULL,
    generation     integer     NOT NULL,
    attempt        integer     NOT NULL,
    job_name       text        NOT NULL,
    queue_name     text        NOT NULL,
    worker_id      text        NOT NULL,
    outcome        text        NOT NULL,
    -- Also: LeaseLost marks an attempt that the reaper or a force stop ended.
    error_class    text,
    error_message  text,
    traceback      text,
    fingerprint    text,
    -- The release of the worker's code; empty if it was not known.
    release        text        NOT NULL DEFAULT '',
    log            text,

    CONSTRAINT job_attempts_pkey PRIMARY KEY (job_id, claim, finished_at),
    CONSTRAINT job_attempts_outcome CHECK (
        outcome IN ('failed', 'timeout', 'lost', 'snoozed', 'released', 'cancelled')
    )
) PARTITION BY RANGE (finished_at);

CREATE INDEX job_attempts_fingerprint ON job_attempts (fingerprint, finished_at) INCLUDE (tenant_id)
    WHERE fingerprint IS NOT NULL;

-- The reaper uses it to find out whether a lost worker had other jobs in flight.
CREATE INDEX job_attempts_lost ON job_attempts (worker_id) WHERE outcome = 'lost';

CREATE TABLE job_attempts_default PARTITION OF job_attempts DEFAULT;

-- The options of each job name, for enqueueing without the job's code.
--
-- Workers and `migrate` write it. An option that is null doesn't apply.
CREATE TABLE pgjobs_declarations (
    job_name         text  NOT NULL,
    queue_name       text,
    priority         smallint,
    max_attempts     integer,
    payload_version  smallint,
    unique_for       interval,
    -- The names of the arguments that make up the unique key and the group key. With an empty unique_by, all jobs of
    -- the name are duplicates of each other.
    unique_by        text[],
    group_by         text[],
    -- The handler's defaults for those arguments.
    key_defaults     jsonb NOT NULL,
    -- The name of the argument that holds the tenant.
    tenant_by        text,

    CONSTRAINT pgjobs_declarations_pkey PRIMARY KEY (job_name)
);

-- Any role that may call pgjobs_enqueue needs it. It holds nothing but constants from the code.
GRANT SELECT ON pgjobs_declarations TO PUBLIC;

-- The on_failure hooks: which job runs when another has failed permanently.
--
-- Workers and `migrate` write what the code declares, because jobs also end in processes that don't have the code.
CREATE TABLE job_hooks (
    job_name      text     NOT NULL,
    hook_name     text     NOT NULL,
    -- The names of the arguments that the hook takes; null for all.
    arguments     text[],
    queue_name    text     NOT NULL,
    priority      smallint NOT NULL,
    max_attempts  integer  NOT NULL,
    -- The newest version of the job's arguments that the hook knows.
    version       smallint NOT NULL DEFAULT 1,

    CONSTRAINT job_hooks_pkey PRIMARY KEY (job_name)
);
