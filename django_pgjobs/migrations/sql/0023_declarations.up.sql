-- 0023_declarations: store what @job declares, for enqueueing without the job's code.
--
-- Locks: no existing table.

CREATE TABLE pgjobs_declarations (
    job_name         text  NOT NULL,
    queue_name       text,
    priority         smallint,
    max_attempts     integer,
    payload_version  smallint,
    unique_for       interval,
    -- The names of the arguments in each key. An empty unique_by allows one job.
    unique_by        text[],
    group_by         text[],
    -- The handler's defaults for those arguments.
    key_defaults     jsonb NOT NULL,

    CONSTRAINT pgjobs_declarations_pkey PRIMARY KEY (job_name)
);

-- Any role that may call pgjobs_enqueue needs it. It holds nothing but constants from the code.
GRANT SELECT ON pgjobs_declarations TO PUBLIC;
