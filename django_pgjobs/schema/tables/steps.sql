-- Checkpoints.
--
-- Written by handlers in their own transactions, which must not lock the job's row, or its lease couldn't be renewed.
-- Those of dead and cancelled jobs stay as long as the job is in the history. See docs/guide/chunks-and-checkpoints.md.
--
-- Also: any row means that the job has progress, a checkpoint or steps, so an enqueue doesn't replace its arguments.
CREATE TABLE job_cursors (
    job_id       bigint      NOT NULL,
    -- The fencing token of the attempt that may save checkpoints and steps.
    fence_token  bigint      NOT NULL,
    -- Null before the first save.
    -- Also: {"$receipt": [result, log]} records that an atomic job has committed.
    cursor       jsonb,
    -- The position of the job's last step when the checkpoint was first saved.
    after_step   integer,
    saved_at     timestamptz,
    -- The order of the cursor's dict keys, as in a job's meta.
    key_order    text,

    CONSTRAINT job_cursors_pkey PRIMARY KEY (job_id)
) WITH (fillfactor = 50);

-- The results of steps, and the waits of jobs.
--
-- Written by handlers, and kept as long as the job is unfinished or in the history. Values are text, because jsonb
-- would reorder the keys of a dict. See docs/guide/durable-steps.md.
CREATE TABLE pgjobs_steps (
    job_id       bigint      NOT NULL,
    tenant_id    bigint      NOT NULL,
    started_at   timestamptz NOT NULL,
    -- Null while the job waits, and for a step without an outcome: one that is running, or was postponed or interrupted.
    finished_at  timestamptz,
    -- The end of a sleep, or the timeout of another wait.
    deadline     timestamptz,
    -- The job or batch that the step waits for.
    awaited_id   bigint,
    -- The order in which the job reached its steps, from 1.
    position     integer     NOT NULL,
    -- The claim number of the attempt that wrote the row last. A wait is current only if this is
    -- the job's latest claim.
    -- It is 0 for a step without an outcome, so that no release of this package mistakes the step for a wait.
    claim        integer     NOT NULL,
    timed_out    boolean     NOT NULL DEFAULT false,
    -- The maintenance process checks whether `awaited_id` has finished.
    is_watched   boolean     NOT NULL DEFAULT false,
    name         text        NOT NULL,
    kind         text        NOT NULL,
    -- JSON, possibly encrypted. Null while the job waits, and after the awaited job was erased.
    result       text,
    -- JSON, possibly encrypted. Without a result, the step runs again, but not before its deadline.
    error        text,
    retries      integer,
    -- The names of the messages that a wait accepts (null if it accepts only its own name), and the name of the
    -- message that it received.
    topics       jsonb,
    message      text,
    -- When the handler returned without reaching this unfinished step.
    unreached_at timestamptz,
    -- The job's generation when it started a step that must not run twice. Only a redrive starts it again.
    started_generation integer,
    -- The claim number of the latest attempt that ended by raising this step's recorded failure, or an error
    -- that the failure caused.
    fatal_claim  integer,
    -- The function saw a cancellation and returned, so the next attempt calls it again despite its result.
    -- Workers only read and clear this: they store no result for such a function.
    stopped_early boolean,
    -- The function has returned a value that could not be stored. Its effects have happened.
    is_unstorable boolean,
    -- The base class that the latest replay raised, because the class of `error` was missing.
    replayed_as  text,
    -- Another task or thread than the handler's own has called it, as in asyncio.gather(). Null if that is unknown.
    is_parallel  boolean,
    -- The function of a step that runs at most once saw a cancellation. Only a redrive from the step starts it again.
    saw_cancellation boolean,
    -- For a wait that has returned the outcomes of jobs, the status of each dead or cancelled one, by id. Unlike `result`,
    -- it outlasts an erasure. If it is null, the wait has given the handler None as the result of such a job.
    unsuccessful jsonb,

    CONSTRAINT pgjobs_steps_pkey PRIMARY KEY (job_id, name)
);

CREATE INDEX pgjobs_steps_watched ON pgjobs_steps (job_id) WHERE is_watched;

CREATE INDEX pgjobs_steps_awaited ON pgjobs_steps (awaited_id) WHERE awaited_id IS NOT NULL;

CREATE INDEX pgjobs_steps_unreached ON pgjobs_steps (unreached_at) WHERE unreached_at IS NOT NULL;

-- Messages to jobs.
--
-- Written by producers and handlers, and kept like steps.
CREATE TABLE pgjobs_messages (
    job_id     bigint      NOT NULL,
    tenant_id  bigint      NOT NULL,
    sent_at    timestamptz NOT NULL,
    -- True until the maintenance process has made sure that the job sees the message.
    is_new     boolean     NOT NULL,
    name       text        NOT NULL,
    -- JSON, possibly encrypted.
    -- Also: null records that the wait timed out. Both insert a row, so the primary key decides between a message
    -- and the timeout.
    payload    text,
    -- The name that the message was sent with. After the topic's first message, `name` is "topic#key".
    topic      text,
    key        text,
    position   integer,
    -- The job was dead when the message was sent.
    is_sent_to_dead boolean,

    CONSTRAINT pgjobs_messages_pkey PRIMARY KEY (job_id, name)
);

CREATE INDEX pgjobs_messages_new ON pgjobs_messages (job_id) WHERE is_new;

CREATE INDEX pgjobs_messages_sent_to_dead ON pgjobs_messages (sent_at) WHERE is_sent_to_dead;

-- The text that handlers write with `context.write()`.
--
-- Written by workers, and kept like steps. Rows are never updated, so the WAL grows in proportion to the text. See
-- docs/internals/output.md.
CREATE TABLE pgjobs_output (
    job_id     bigint  NOT NULL,
    tenant_id  bigint  NOT NULL,
    -- The claim number of the attempt that wrote the row.
    claim      integer NOT NULL,
    -- The order within that attempt, from 1.
    number     integer NOT NULL,
    -- These two identify the section of the output: the text was written in, or after, the step at this position.
    -- Position 0 is before all steps.
    step       integer NOT NULL,
    in_step    boolean NOT NULL,
    -- The workflow has moved past this section.
    is_closed  boolean NOT NULL,
    -- The size limit was exceeded here.
    is_cut     boolean NOT NULL,
    text       text    NOT NULL,
    -- The number of characters before encryption. Null if the text is not encrypted.
    plain_length integer,
    -- The section's earlier rows were deleted here. Null in the rows of older releases.
    is_discard boolean,

    CONSTRAINT pgjobs_output_pkey PRIMARY KEY (job_id, claim, number)
);
