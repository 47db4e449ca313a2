-- 0020_output: the text that handlers write with context.write().
--
-- Only adds. Rows are never updated, so the WAL grows in proportion to the text. They stay as long as their job is
-- unfinished or in the history. sql/fragments/output.sql says which of them count.

CREATE TABLE pgjobs_output (
    job_id     bigint  NOT NULL,
    tenant_id  bigint  NOT NULL,
    -- Of the attempt that wrote the row.
    claim      integer NOT NULL,
    -- The order within that attempt, from 1.
    number     integer NOT NULL,
    -- These two are the section: in or after the step at this position. 0 is before all steps.
    step       integer NOT NULL,
    in_step    boolean NOT NULL,
    -- The workflow has got past this section.
    is_closed  boolean NOT NULL,
    -- The size limit was exceeded here.
    is_cut     boolean NOT NULL,
    text       text    NOT NULL,

    CONSTRAINT pgjobs_output_pkey PRIMARY KEY (job_id, claim, number)
);
