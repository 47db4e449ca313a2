-- Workers and their heartbeats.
CREATE UNLOGGED TABLE job_workers (
    worker_id           text        NOT NULL,
    hostname            text        NOT NULL,
    pid                 integer     NOT NULL,
    queues              text[]      NOT NULL,
    concurrency         integer     NOT NULL,
    running             integer     NOT NULL DEFAULT 0,
    -- {"email": {"all": 10, "free": 3}}: jobs of a queue cannot use the pools that run none of them.
    -- A queue also has "shrunk_for", the worker's memory in bytes, if that has reduced the size of one of its pools.
    slots               jsonb       NOT NULL DEFAULT '{}',
    started_at          timestamptz NOT NULL,
    heartbeat_at        timestamptz NOT NULL,
    -- The worker listens on this channel; null when it only polls.
    channel             text,
    -- The queues for which the worker has free slots and found no job. A producer wakes it through its channel.
    idle_queues         text[]      NOT NULL DEFAULT '{}',
    -- Since when the worker has been idle for those queues; null while there are none.
    idle_since          timestamptz,
    -- The release of the worker's code, from PGJOBS["RELEASE"] or the environment.
    release             text        NOT NULL DEFAULT '',
    -- The resident memory of its main process.
    memory_bytes        bigint      NOT NULL DEFAULT 0,
    -- An operator has asked the worker to stop claiming jobs. Each heartbeat reads this column.
    is_draining         boolean     NOT NULL DEFAULT false,
    -- The worker's codebase, and the schedules that differ between its code and the database. Null until the
    -- worker has compared them.
    schedule_owner      text,
    unsynced_schedules  text[],
    -- Since when schedules have differed; null while none does.
    unsynced_since      timestamptz,
    -- The worker was told to stop, for example by SIGTERM. False if it is stopping because of a fault.
    is_stopping         boolean     NOT NULL DEFAULT false,

    CONSTRAINT job_workers_pkey PRIMARY KEY (worker_id),
    -- NOTIFY accepts only names of this length. With any other channel, each enqueue would fail.
    CONSTRAINT job_workers_channel CHECK (octet_length(channel) BETWEEN 1 AND 63),
    CONSTRAINT job_workers_idle CHECK ((idle_since IS NULL) = (idle_queues = '{}'))
) WITH (fillfactor = 50);

-- Which maintenance process is the leader.
--
-- A row works behind a pooler in transaction mode, where a session lock would not. Dedicated maintenance competes for
-- the row named `maintenance`, and stand-ins for `stand-in`.
CREATE UNLOGGED TABLE maintenance_leader (
    name        text        NOT NULL,
    leader_id   text        NOT NULL,
    expires_at  timestamptz NOT NULL,

    CONSTRAINT maintenance_leader_pkey PRIMARY KEY (name)
);

-- What maintenance has to remember across restarts and crashes.
--
-- Written by maintenance.
CREATE TABLE pgjobs_maintenance (
    id                smallint    NOT NULL DEFAULT 1,
    -- The start of the week for which stand-ins keep all history. A time without a stand-in postpones it, and
    -- dedicated maintenance clears it.
    stand_in_since    timestamptz,
    stand_in_seen_at  timestamptz,
    -- When the last daily sweep of the argument files began.
    files_swept_at    timestamptz,

    CONSTRAINT pgjobs_maintenance_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_maintenance_id CHECK (id = 1)
);

-- The latest database health check.
--
-- Written by maintenance.
CREATE UNLOGGED TABLE database_state (
    id       smallint    NOT NULL DEFAULT 1,
    read_at  timestamptz NOT NULL,
    -- Also: the key `reaped_at` is the reaper's last run, which doesn't change read_at.
    facts    jsonb       NOT NULL,

    CONSTRAINT database_state_pkey PRIMARY KEY (id),
    CONSTRAINT database_state_id CHECK (id = 1)
);

-- The ids in each past partition of `jobs_completed`, as hints for lookups.
--
-- Written by maintenance. See docs/internals/history.md.
CREATE TABLE pgjobs_id_ranges (
    part         integer     NOT NULL,
    starts_at    timestamptz NOT NULL,
    ends_at      timestamptz NOT NULL,
    measured_at  timestamptz NOT NULL,
    -- Null if this part of the partition has no jobs.
    first_id     bigint,
    last_id      bigint,

    CONSTRAINT pgjobs_id_ranges_pkey PRIMARY KEY (part, starts_at)
);

CREATE INDEX pgjobs_id_ranges_ids ON pgjobs_id_ranges USING gist (numrange(first_id, last_id, '[]'))
    WHERE first_id IS NOT NULL;

-- The environment that the jobs belong to, such as production.
--
-- Written by `migrate` from `PGJOBS["ENVIRONMENT"]`, and by operators. Without a row, `pgjobs_origin` decides.
CREATE TABLE pgjobs_environment (
    id    smallint NOT NULL DEFAULT 1,
    name  text     NOT NULL,

    CONSTRAINT pgjobs_environment_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_environment_id CHECK (id = 1),
    CONSTRAINT pgjobs_environment_name CHECK (name <> '')
);

-- Every worker reads it, whatever the grants of its role.
GRANT SELECT ON pgjobs_environment TO PUBLIC;

-- The database that the jobs run in. In a copy, the row still describes the original.
--
-- Written by workers and maintenance when they connect, by `migrate` once a job has run, and by operators.
CREATE TABLE pgjobs_origin (
    id             smallint NOT NULL DEFAULT 1,
    -- The server's system identifier, or its address if the server doesn't reveal that.
    cluster_id     text     NOT NULL,
    database_name  text     NOT NULL,
    -- The OIDs of the database and this table, and the transaction that wrote the row. A dump keeps none of them.
    storage_id     text     NOT NULL,
    -- The `addresses` of the processes that use it, digests of their secret `keys`, and the `storage_id` at that write.
    clients        jsonb,

    CONSTRAINT pgjobs_origin_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_origin_id CHECK (id = 1)
);

-- Every worker reads it, whatever the grants of its role.
GRANT SELECT ON pgjobs_origin TO PUBLIC;
