-- Which job waits for which job or batch.
--
-- Written by producers and maintenance, and kept as long as the job is unfinished or in the history. Also: a row links
-- an `on_failure` job to the job that failed.
CREATE TABLE job_dependencies (
    job_id       bigint     NOT NULL,
    parent_id    bigint     NOT NULL,
    is_batch     boolean    NOT NULL,
    -- How the parent has to end for the job to run.
    wants        text       NOT NULL,
    -- This and the following columns save the outcome of a parent that has left the history.
    status       job_status,
    result       jsonb,
    -- The parent's fingerprint, which distinguishes a fallback that was not needed from a job that failed.
    fingerprint  text,
    -- The parent's job name. The result is decoded according to the return annotation of that job's handler.
    parent_name  text,

    CONSTRAINT job_dependencies_pkey PRIMARY KEY (job_id, parent_id),
    CONSTRAINT job_dependencies_wants CHECK (wants IN ('success', 'failure', 'end'))
);

CREATE INDEX job_dependencies_parent ON job_dependencies (parent_id);

-- Batches: jobs that can be awaited together.
--
-- Written by producers, cancellations and redrives.
CREATE TABLE job_batches (
    id          bigint      NOT NULL DEFAULT nextval('jobs_id'),
    name        text        NOT NULL DEFAULT '',
    created_at  timestamptz NOT NULL DEFAULT statement_timestamp(),
    -- The ids of existing jobs that count as members, although their batch_id doesn't say so. Each already held the
    -- unique key of a job that was added to the batch.
    outsiders   jsonb       NOT NULL DEFAULT '[]',
    -- The number of members that were deleted without having succeeded.
    purged      integer     NOT NULL DEFAULT 0,
    -- True once a job that waited for the batch has been unblocked. The batch then accepts no more members.
    is_closed   boolean     NOT NULL DEFAULT false,
    -- True if no member finished more than an hour before `created_at`, so that lookups can skip earlier
    -- partitions. Null if unknown.
    is_chronological  boolean DEFAULT true,
    -- When the whole batch was cancelled. No member starts until a member is redriven, which clears this.
    cancelled_at      timestamptz,
    -- The tenants whose members were cancelled; null for all.
    cancelled_tenants bigint[],

    CONSTRAINT job_batches_pkey PRIMARY KEY (id)
);

-- The outcomes of batch members that have left the history.
--
-- Written by maintenance and purges, and deleted with the batch.
CREATE TABLE pgjobs_batch_outcomes (
    -- Also: a negative value is the negated id of a superseded job. The row then has the outcome of its successor,
    -- for its dependents.
    batch_id     bigint     NOT NULL,
    job_id       bigint     NOT NULL,
    status       job_status NOT NULL,
    job_name     text       NOT NULL,
    -- The result is saved only if a job that waits for the batch could still run and read it.
    result       jsonb,
    fingerprint  text,
    -- Set only if the job was deleted early, because its queue or job name has a shorter retention.
    completed_at timestamptz,

    CONSTRAINT pgjobs_batch_outcomes_pkey PRIMARY KEY (batch_id, job_id)
);

-- Gates that may have opened. A row stays until maintenance has checked its gate.
--
-- Producers and workers write a row in the transaction that opens a gate. So the work of maintenance depends on what
-- has changed, not on how many jobs wait. A slow sweep over all gates makes up for rows that a server crash loses.
CREATE UNLOGGED TABLE pgjobs_gate_changes (
    gate  text COLLATE "C" NOT NULL
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);
