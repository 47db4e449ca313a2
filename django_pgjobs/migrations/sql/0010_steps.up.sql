-- 0010_steps: the steps of jobs, and the messages sent to them.
--
-- Only adds. Rows stay as long as their job is unfinished or in the history. Values are text, because
-- jsonb would reorder the keys of a dict, and a later attempt must get exactly what the first one got.

CREATE TABLE pgjobs_steps (
    job_id       bigint      NOT NULL,
    tenant_id    bigint      NOT NULL,
    started_at   timestamptz NOT NULL,
    -- Null while the job waits.
    finished_at  timestamptz,
    -- The end of a sleep, or the timeout of another wait.
    deadline     timestamptz,
    -- The job or batch that it waits for.
    awaited_id   bigint,
    -- The order in which the job reached its steps, from 1.
    position     integer     NOT NULL,
    -- Of the attempt that wrote the row last. A wait is current only if this is the job's latest claim.
    claim        integer     NOT NULL,
    timed_out    boolean     NOT NULL DEFAULT false,
    -- The maintenance process checks whether `awaited_id` has finished.
    is_watched   boolean     NOT NULL DEFAULT false,
    name         text        NOT NULL,
    kind         text        NOT NULL,
    -- JSON, possibly encrypted. Null while the job waits, and after the awaited job was erased.
    result       text,

    CONSTRAINT pgjobs_steps_pkey PRIMARY KEY (job_id, name)
);

CREATE INDEX pgjobs_steps_watched ON pgjobs_steps (job_id) WHERE is_watched;

CREATE INDEX pgjobs_steps_awaited ON pgjobs_steps (awaited_id) WHERE awaited_id IS NOT NULL;

-- The primary key decides between a message and the timeout of its wait: both insert a row.
CREATE TABLE pgjobs_messages (
    job_id     bigint      NOT NULL,
    tenant_id  bigint      NOT NULL,
    sent_at    timestamptz NOT NULL,
    -- The maintenance process has yet to make sure that the job sees it.
    is_new     boolean     NOT NULL,
    name       text        NOT NULL,
    -- JSON, possibly encrypted. Null if the wait timed out first.
    payload    text,

    CONSTRAINT pgjobs_messages_pkey PRIMARY KEY (job_id, name)
);

CREATE INDEX pgjobs_messages_new ON pgjobs_messages (job_id) WHERE is_new;
