-- The states and results of Celery tasks, and saved groups.
--
-- Written by workers and producers. Maintenance deletes expired rows. They aren't tied to jobs, because groups and the
-- unsent steps of a chain have results too.
CREATE TABLE pgjobs_celery_results (
    -- Celery's key, which has the id of a task or a group.
    key         text        NOT NULL,
    -- Whether the row holds a task's success. That is never overwritten, even by a second run that fails.
    is_success  boolean     NOT NULL,
    -- In the format of Celery's result_serializer.
    result      bytea       NOT NULL,
    expires_at  timestamptz,

    CONSTRAINT pgjobs_celery_results_pkey PRIMARY KEY (key)
);

CREATE INDEX pgjobs_celery_results_expiry ON pgjobs_celery_results (expires_at);

-- Celery chords whose body has not been sent yet.
--
-- Written by producers and workers. Maintenance deletes expired chords and their parts.
CREATE TABLE pgjobs_celery_chords (
    group_id    text        NOT NULL,
    -- Null while a generator is still producing the members.
    size        integer,
    returned    integer     NOT NULL DEFAULT 0,
    -- Not indexed, so that counting a member is a HOT update.
    expires_at  timestamptz,

    CONSTRAINT pgjobs_celery_chords_pkey PRIMARY KEY (group_id)
);

-- The results of the members of chords.
--
-- Written by workers. A member that runs twice has one row.
CREATE TABLE pgjobs_celery_chord_parts (
    group_id     text    NOT NULL,
    task_id      text    NOT NULL,
    -- True for a row that only records that add_to_chord() has made the chord larger.
    is_addition  boolean NOT NULL,
    position     integer,
    is_success   boolean NOT NULL,
    result       bytea   NOT NULL,

    CONSTRAINT pgjobs_celery_chord_parts_pkey PRIMARY KEY (group_id, is_addition, task_id)
);

-- Revoked Celery task ids and stamps.
--
-- Written by any process that calls `revoke()`, possibly before the job exists.
CREATE TABLE pgjobs_celery_revocations (
    -- A task id, or 'stamp:' and the hash of a stamp.
    key         text        NOT NULL,
    revoked_at  timestamptz NOT NULL,

    CONSTRAINT pgjobs_celery_revocations_pkey PRIMARY KEY (key)
);

CREATE INDEX pgjobs_celery_revocations_age ON pgjobs_celery_revocations (revoked_at);

-- Celery's commands, replies, events and broadcast tasks of the last minute or two.
--
-- Celery's workers and clients write them, and maintenance deletes them. A message is only for the processes that are
-- receiving when it is sent.
CREATE UNLOGGED TABLE pgjobs_celery_bus (
    exchange        text        NOT NULL,
    transaction_id  bigint      NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
    position        integer     NOT NULL,
    routing_key     text        NOT NULL,
    -- The database role that sent the message. The producer role can't set this column.
    sender          text        NOT NULL DEFAULT current_user,
    sent_at         timestamptz NOT NULL DEFAULT statement_timestamp(),
    payload         text        NOT NULL,

    CONSTRAINT pgjobs_celery_bus_pkey PRIMARY KEY (exchange, transaction_id, position)
);

CREATE INDEX pgjobs_celery_bus_age ON pgjobs_celery_bus (sent_at);
