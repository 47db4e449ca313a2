-- 0009_celery: results, chords and revocations of Celery tasks.
--
-- The tables stay empty in a project without Celery. The maintenance process deletes the rows whose
-- `expires_at` has passed; null means never.
--
-- Locks: SHARE on jobs_active, which blocks writes while the table is read once.

-- Not tied to jobs: groups, and the steps of a chain that were never sent, have results too.
CREATE TABLE pgjobs_celery_results (
    -- Celery's key, which has the id of a task or a group.
    key         text        NOT NULL,
    -- A task's success is never overwritten, for example by a second run that fails.
    is_success  boolean     NOT NULL,
    -- In the format of Celery's result_serializer.
    result      bytea       NOT NULL,
    expires_at  timestamptz,

    CONSTRAINT pgjobs_celery_results_pkey PRIMARY KEY (key)
);

CREATE INDEX pgjobs_celery_results_expiry ON pgjobs_celery_results (expires_at);

-- A chord whose body has not been sent yet.
CREATE TABLE pgjobs_celery_chords (
    group_id    text        NOT NULL,
    -- Null while a generator is still producing the members.
    size        integer,
    returned    integer     NOT NULL DEFAULT 0,
    -- Not indexed, so that counting a member is a HOT update.
    expires_at  timestamptz,

    CONSTRAINT pgjobs_celery_chords_pkey PRIMARY KEY (group_id)
);

-- The members of those chords that have returned. A member that runs twice has one row.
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

-- Revoked task ids and stamps. They may come before the job, as for the later steps of a chain.
CREATE TABLE pgjobs_celery_revocations (
    -- A task id, or 'stamp:' and the hash of a stamp.
    key         text        NOT NULL,
    revoked_at  timestamptz NOT NULL,

    CONSTRAINT pgjobs_celery_revocations_pkey PRIMARY KEY (key)
);

CREATE INDEX pgjobs_celery_revocations_age ON pgjobs_celery_revocations (revoked_at);

-- Finds the job of a task id. Other jobs have no entry.
CREATE INDEX jobs_active_celery_task ON jobs_active ((meta ->> 'celery'))
WHERE meta ->> 'celery' IS NOT NULL;
