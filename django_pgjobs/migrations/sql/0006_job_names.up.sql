-- 0006_job_names: pauses and statistics by job name.

-- A row exists only while a job is paused, because every claim reads the whole table.
CREATE TABLE pgjobs_job_pauses (
    job_name      text        NOT NULL,
    -- Its current and former names.
    job_names     text[]      NOT NULL,
    paused_at     timestamptz NOT NULL DEFAULT statement_timestamp(),
    paused_by     text        NOT NULL DEFAULT '',
    pause_reason  text        NOT NULL DEFAULT '',
    -- When the maintenance process resumes it; null for never.
    paused_until  timestamptz,

    CONSTRAINT pgjobs_job_pauses_pkey PRIMARY KEY (job_name)
);

-- What the attempts of each job name did in each half hour of the last day. The history is too large to
-- count for a chart, and has no release.
CREATE UNLOGGED TABLE pgjobs_job_periods (
    job_name      text        NOT NULL,
    period        timestamptz NOT NULL,
    release       text        NOT NULL,
    first_seen    timestamptz NOT NULL,
    completed     bigint      NOT NULL,
    -- Attempts that failed, timed out or were lost, including the last attempts of dead jobs.
    failed        bigint      NOT NULL,
    dead          bigint      NOT NULL,
    -- The total run time of the completed attempts.
    microseconds  bigint      NOT NULL,

    CONSTRAINT pgjobs_job_periods_pkey PRIMARY KEY (job_name, period, release)
);
