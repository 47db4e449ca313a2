-- 0004_gates: keep the promises of unique jobs, groups, limits and batches when they are combined.
--
-- Only adds: the statements of format 2 use none of this, and need no further privilege.
--
-- Locks: ACCESS EXCLUSIVE on job_batches and enqueue_quotas, SHARE ROW EXCLUSIVE on job_places, for
-- milliseconds.

-- Gates that may have opened, written in the transaction that opens them. Maintenance deletes the
-- rows and unblocks the jobs there, so its work follows what has changed, not how many jobs wait.
-- What a crash of the server loses, its slow sweep over all gates finds.
CREATE UNLOGGED TABLE pgjobs_gate_changes (
    gate  text  COLLATE "C" NOT NULL
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

-- The gates that a job holds up until it leaves jobs_active. For limits, its seats are the record.
CREATE FUNCTION pgjobs_gates_of(job_id bigint, tenant_id bigint, batch_id bigint, group_key text)
RETURNS TABLE (gate text)
LANGUAGE sql STABLE AS $$
    SELECT 'job ' || job_id WHERE batch_id IS NOT NULL
    UNION ALL
    SELECT 'batch ' || batch_id WHERE batch_id <> job_id
    UNION ALL
    SELECT 'group ' || tenant_id || '/' || group_key WHERE group_key IS NOT NULL
$$;

-- Everything that follows the end of a job. Each statement that moves jobs to the history calls this
-- for each row, so the end and its consequences commit together. Returns the job's batch_id.
-- Not a trigger, which would also fire when history is restored or moved.
CREATE FUNCTION pgjobs_after_end(job jobs_completed) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF job.status <> 'completed' THEN
        PERFORM enqueue_hook(
            job.id, job.status, job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta
        );
    END IF;
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT gate FROM pgjobs_gates_of(job.id, job.tenant_id, job.batch_id, job.group_key);
    RETURN job.batch_id;
END
$$;

-- The job whose turn it is in a group: the one that has started and has not ended, or else the first in
-- commit order. One that is not due, or that waits for other jobs, is passed over. The planner inlines this.
CREATE FUNCTION pgjobs_next_of_group(group_gate text) RETURNS TABLE (job_id bigint, place bigint)
LANGUAGE sql STABLE AS $$
    SELECT job_places.job_id, job_places.place
    FROM job_places
    WHERE job_places.gate = group_gate
        AND (
            SELECT (status <> 'scheduled' OR scheduled_at <= statement_timestamp())
                AND coalesce(held_by, '') !~ '^(job|batch) '
            FROM jobs_active
            WHERE id = job_places.job_id
        )
    ORDER BY job_places.place
    LIMIT 1
$$;

-- A job that waited for the batch has been let go, so the batch takes no further members.
ALTER TABLE job_batches ADD COLUMN is_closed boolean NOT NULL DEFAULT false;

-- Close a batch that has no unfinished member in the caller's snapshot; return whether it has ended.
-- A transaction that adds members holds a share lock on the batch's row. A volatile function has a
-- snapshot for each statement, so the members are checked again after the lock was taken.
CREATE FUNCTION pgjobs_close_batch(batch bigint) RETURNS boolean LANGUAGE plpgsql VOLATILE AS $$
BEGIN
    PERFORM FROM job_batches WHERE id = batch FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN NOT EXISTS (SELECT FROM job_batches WHERE id = batch);
    END IF;
    -- The caller would not see how a member has ended since its statement began.
    IF (SELECT id FROM jobs_active WHERE batch_id = batch ORDER BY id LIMIT 1) IS NOT NULL OR EXISTS (
        SELECT FROM jobs_completed
        WHERE batch_id = batch AND completed_at BETWEEN statement_timestamp() AND clock_timestamp()
    ) THEN
        RETURN false;
    END IF;
    UPDATE job_batches SET is_closed = true WHERE id = batch;
    RETURN true;
END
$$;

-- How members of a batch have ended that are no longer in the history. Deleted with the batch.
CREATE TABLE pgjobs_batch_outcomes (
    batch_id  bigint      NOT NULL,
    job_id    bigint      NOT NULL,
    status    job_status  NOT NULL,
    job_name  text        NOT NULL,
    -- Only if a job that waited for the batch could still run, and read it.
    result    jsonb,

    CONSTRAINT pgjobs_batch_outcomes_pkey PRIMARY KEY (batch_id, job_id)
);

-- Whether a job that waits or has waited for a batch can still run, perhaps after a redrive. One that
-- was cancelled because nothing failed cannot.
CREATE FUNCTION pgjobs_batch_has_reader(batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_dependencies AS edge
        WHERE edge.parent_id = batch
            AND NOT EXISTS (
                SELECT FROM jobs_completed AS job
                WHERE job.id = edge.job_id
                    AND (
                        job.status = 'completed'
                        OR edge.wants = 'failure' AND job.error_class = 'django_pgjobs.exceptions.DependencyNotMet'
                    )
            )
    );
END
$$;

-- The jobs that may have a key. At most one holds it, in the unique index. Debounced jobs and jobs
-- that wait for others can share a key, so they have a row of job_places under a gate that is made of
-- it. Format 2 wrote such jobs to job_keys. The planner inlines this function.
CREATE FUNCTION pgjobs_jobs_with_key(tenant bigint, name text, key text, key_gate text)
RETURNS TABLE (id bigint)
LANGUAGE sql STABLE AS $$
    SELECT id FROM jobs_active WHERE tenant_id = tenant AND job_name = name AND idempotency_key = key
    UNION
    SELECT job_id FROM job_places WHERE gate = key_gate
    UNION
    SELECT job_id FROM job_keys WHERE tenant_id = tenant AND job_name = name AND idempotency_key = key
$$;

-- Debounce never waits, so overlapping transactions each write a job. The one that commits last has the
-- arguments that count: its job is postponed until the others are due. It locks only that job.
CREATE FUNCTION pgjobs_debounce_last() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    due timestamptz := interval '1 millisecond' + (
        SELECT max((SELECT scheduled_at FROM jobs_active WHERE id = place.job_id AND started_at IS NULL))
        FROM job_places AS place
        WHERE place.gate = NEW.gate AND place.job_id <> NEW.job_id
    );
BEGIN
    UPDATE jobs_active
    SET scheduled_at = due,
        expires_at = expires_at + (due - scheduled_at),
        status = CASE WHEN due > clock_timestamp() THEN 'scheduled' ELSE status END
    WHERE id = NEW.job_id AND status IN ('scheduled', 'pending') AND scheduled_at < due;
    RETURN NULL;
END
$$;
CREATE CONSTRAINT TRIGGER job_places_debounced AFTER INSERT ON job_places
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (starts_with(NEW.gate, 'debounce '))
    EXECUTE FUNCTION pgjobs_debounce_last();

-- Jobs with several limits that were unblocked and then refused again; see gates/reserve_limits.sql.
CREATE UNLOGGED TABLE pgjobs_reservations (
    job_id       bigint       NOT NULL,
    -- The limit that refused it last.
    waits_for    text         NOT NULL,
    since        timestamptz  NOT NULL,
    -- It was sent from one limit to another at least twice.
    is_starving  boolean      NOT NULL,
    -- How much of its other limits is reserved, by gate, and until when; null for nothing.
    costs        jsonb,
    expires_at   timestamptz,

    CONSTRAINT pgjobs_reservations_pkey PRIMARY KEY (job_id)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX pgjobs_reservations_expiry ON pgjobs_reservations (expires_at) WHERE expires_at IS NOT NULL;

-- The reservations that count. The planner inlines this function.
CREATE FUNCTION pgjobs_reserved(asked_at timestamptz)
RETURNS TABLE (job_id bigint, waits_for text, gate text, cost bigint)
LANGUAGE sql STABLE AS $$
    SELECT reservation.job_id, reservation.waits_for, reserved.key, reserved.value::bigint
    FROM pgjobs_reservations AS reservation
    CROSS JOIN jsonb_each_text(reservation.costs) AS reserved
    WHERE reservation.expires_at > asked_at
        AND (SELECT id FROM jobs_active WHERE id = reservation.job_id) IS NOT NULL
$$;

ALTER TABLE enqueue_quotas
    ADD COLUMN max_backlog integer,
    -- Written by maintenance.
    ADD COLUMN backlog integer,
    ADD COLUMN backlog_counted_at timestamptz,
    ADD CONSTRAINT enqueue_quotas_max_backlog CHECK (max_backlog >= 0);
