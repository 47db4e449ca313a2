-- Keys that outlive their jobs, and five other kinds of record.
--
-- Written by producers and workers. See docs/internals/gates.md.
--
-- | Kind of row | `job_name` | `idempotency_key` | `job_id` |
-- |---|---|---|---|
-- | The period of a `unique_for` key | The job's | The key | Its holder; 0 until that is inserted |
-- | Also: which job has a key's latest arguments | The job's | The key's gate | That job |
-- | Also: a conflict marker, which reveals a shared key to older snapshots | The job's | `GATE/SLOT` | 0 |
-- | Also: a request to cancel children | `pgjobs: children of WORKFLOW` | `TOKEN` or `TOKEN TENANT` | 0 |
-- | Also: such a request that other shards still need | `pgjobs: forward` | `WORKFLOW TOKEN` | The workflow's successor |
-- | Also: a child to spare, because another enqueue resolved to it | `pgjobs: needed CHILD/WORKFLOW` | That enqueue's workflows as JSON, `#`, and a UUID | The child |
-- | Also: a reminder to look for late children at `taken_at` | `pgjobs: sweep` | A UUID | A job whose attempt must end first, or 0 |
-- | Also: a mark that a cancellation skips hooks | `pgjobs: no hook JOB` or `pgjobs: no hook BATCH` | The job's generation, and a UUID | The job |
--
-- Requests, reminders and these marks have the `tenant_id` 0.
CREATE TABLE job_keys (
    tenant_id        bigint      NOT NULL,
    job_name         text        NOT NULL,
    idempotency_key  text        NOT NULL,
    job_id           bigint      NOT NULL,
    taken_at         timestamptz NOT NULL,
    expires_at       timestamptz NOT NULL,

    CONSTRAINT job_keys_pkey PRIMARY KEY (tenant_id, job_name, idempotency_key)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX job_keys_expiry ON job_keys (expires_at);

-- The positions of jobs in their groups.
--
-- Written by producers and workers. It is a separate table, so that jobs without a group pay nothing for it.
CREATE TABLE job_places (
    -- 'group TENANT/KEY'.
    -- Also: 'key TENANT/HASH' and 'debounce TENANT/HASH' list the jobs that share a key outside the unique index,
    -- such as debounced jobs and those that wait for others.
    gate    text   COLLATE "C" NOT NULL,
    -- Also: a negative position means that the job has started. It then sorts before the rest of its group.
    place   bigint NOT NULL DEFAULT nextval('jobs_place'),
    job_id  bigint NOT NULL,

    CONSTRAINT job_places_pkey PRIMARY KEY (gate, place)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE CONSTRAINT TRIGGER job_places_given AFTER INSERT ON job_places
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.place >= 1099511627776)
    EXECUTE FUNCTION give_place();

CREATE CONSTRAINT TRIGGER job_places_debounced AFTER INSERT ON job_places
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (starts_with(NEW.gate, 'debounce '))
    EXECUTE FUNCTION pgjobs_debounce_last();
