-- keys/list_parent_ids: list the jobs and batches that some jobs depend on, other than their predecessors.
--
-- ids  bigint[]
--
-- Returns `parent_id` of each.
-- Index   job_dependencies_pkey, jobs_active_pkey
SELECT DISTINCT edge.parent_id
FROM job_dependencies AS edge
WHERE edge.job_id = ANY (%(ids)s::bigint[])
    AND edge.parent_id IS DISTINCT FROM (SELECT @predecessor_of(job) FROM jobs_active AS job WHERE job.id = edge.job_id)


-- keys/inherit_parents: make a new job wait for parents of the jobs that it supersedes.
--
-- id          bigint    inserted in this transaction
-- old_ids     bigint[]
-- parent_ids  bigint[]  which of their parents
--
-- A producer can't read the saved result of a parent that has left the history, so such a parent is
-- copied only if it may still keep the job from running.
--
-- Returns the `gate` at which the job is blocked, if any. The caller checks it after the commit.
-- Locks   only new rows.
-- Index   job_dependencies_pkey, jobs_active_pkey
WITH copied AS (
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants, status, fingerprint)
    SELECT DISTINCT ON (edge.parent_id) %(id)s::bigint, edge.parent_id, edge.is_batch, edge.wants, edge.status, edge.fingerprint
    FROM job_dependencies AS edge
    WHERE edge.job_id = ANY (%(old_ids)s::bigint[])
        AND edge.parent_id = ANY (%(parent_ids)s::bigint[])
        AND (edge.status IS DISTINCT FROM 'completed' OR edge.wants = 'failure')
    ORDER BY edge.parent_id, edge.job_id DESC
    RETURNING parent_id, is_batch
)
UPDATE jobs_active
SET status = 'blocked',
    held_by = CASE WHEN newest.is_batch THEN @BATCH_GATE ELSE @JOB_GATE END || newest.parent_id,
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
FROM (SELECT copied.parent_id, copied.is_batch FROM copied ORDER BY copied.parent_id DESC LIMIT 1) AS newest
WHERE jobs_active.id = %(id)s::bigint
RETURNING jobs_active.held_by AS gate


-- keys/find_followers: find which of the jobs in `ids` wait for any in `parent_ids`, directly or indirectly.
--
-- ids         bigint[]
-- parent_ids  bigint[]
--
-- Returns `id` of each.
-- Index   job_dependencies_pkey, jobs_active_pkey
WITH RECURSIVE awaited (id, parent_id) AS (
    SELECT wanted.id, wanted.id FROM @few(%(ids)s::bigint[]) AS wanted (id)
    UNION
    SELECT awaited.id, parent.id
    FROM awaited
    CROSS JOIN LATERAL @few(
        ARRAY(SELECT edge.parent_id FROM job_dependencies AS edge WHERE edge.job_id = awaited.parent_id AND @is_unfinished(edge.job_id))
        -- This LIMIT removes no rows. It only lowers the planner's estimate, as in the fragment `few`.
        || ARRAY(SELECT member.id
            FROM jobs_active AS member WHERE member.batch_id = awaited.parent_id ORDER BY member.id LIMIT (SELECT NULL::bigint))
    ) AS parent (id)
)
SELECT DISTINCT awaited.id
FROM awaited
WHERE awaited.parent_id = ANY (%(parent_ids)s::bigint[])


-- keys/lock_duplicates: lock the jobs that are about to be replaced, skipping those that are already locked.
--
-- ids  bigint[]
--
-- Returns `id` of each that was locked.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
SELECT job.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL @try_lock(wanted.id) AS job


-- keys/wait_for_duplicates: lock the jobs that have one key, and wait for the sessions that have locked them.
--
-- ids  bigint[]  ascending
--
-- To prevent deadlocks, the caller must hold no key that sorts after this one: see producer/keys/key_order.py.
--
-- Returns `id` of each that is still unfinished.
-- Locks   jobs_active rows, waiting, until commit.
-- Index   jobs_active_pkey
SELECT job.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT jobs_active.id
    FROM jobs_active
    WHERE jobs_active.id = wanted.id
    FOR NO KEY UPDATE
) AS job


-- keys/find_started: find which of the given jobs, which have just finished, had started.
--
-- ids    bigint[]
-- since  timestamptz  from read_first_end
--
-- Returns `id` of each.
-- Index   jobs_completed_pkey
SELECT wanted.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
WHERE (
    SELECT jobs_completed.started_at
    FROM jobs_completed
    WHERE jobs_completed.id = wanted.id
        AND jobs_completed.completed_at >= %(since)s::timestamptz
    LIMIT 1
) IS NOT NULL


-- keys/find_cancelled: find which of the given jobs were cancelled, or completed after they were replaced.
--
-- ids  bigint[]
--
-- Returns `id` and `completed_at` of each.
-- Index   jobs_active_pkey, jobs_completed_pkey
SELECT ended.id, ended.completed_at
FROM @finished_jobs(%(ids)s::bigint[]) AS ended
WHERE ended.status = 'cancelled' OR @is_unneeded(ended)


-- keys/find_successors: find the jobs that have superseded some finished jobs, unless they have left the history.
--
-- ids           bigint[]
-- completed_at  timestamptz[]  from find_cancelled
-- since         timestamptz    the earliest of them, to prune partitions
--
-- Returns `id` of each superseded job, and its `successor_id`.
-- Index   jobs_completed_pkey, jobs_active_pkey
SELECT superseded.id, superseded.cause_id AS successor_id
FROM unnest(%(ids)s::bigint[], %(completed_at)s::timestamptz[]) AS wanted (id, completed_at)
CROSS JOIN LATERAL (
    SELECT job.id, job.end_reason, job.cause_id
    FROM jobs_completed AS job
    WHERE job.id = wanted.id AND job.completed_at = wanted.completed_at
        AND job.completed_at >= %(since)s::timestamptz
    LIMIT 1
) AS superseded
WHERE superseded.end_reason = @SUPERSEDED_END
    AND superseded.cause_id IS NOT NULL
    AND (@is_unfinished(superseded.cause_id) OR EXISTS (SELECT FROM @finished_jobs(ARRAY[superseded.cause_id])))


-- keys/supersede_jobs: take jobs' keys out of the unique index for their successors, and block the jobs permanently.
--
-- ids  bigint[]  locked by the caller
--
-- A running job is blocked when its attempt ends. An expired job is left to expire_jobs.
--
-- Returns nothing.
-- Locks   no further rows.
-- Index   jobs_active_pkey
WITH superseded AS (
    UPDATE jobs_active AS job
    SET idempotency_key = NULL,
        meta = coalesce(job.meta, '{}') || jsonb_strip_nulls(
            jsonb_build_object('former_key', @key_of(job), 'key_gate', @key_gate(job.tenant_id, job.job_name, @key_of(job)))
        ),
        (status, held_by) = (
            SELECT CASE WHEN state.is_left THEN job.status ELSE 'blocked' END,
                CASE WHEN state.is_left THEN job.held_by ELSE @superseded_gate() END
            FROM (SELECT job.status = 'running' OR @has_expired(job, clock_timestamp())) AS state (is_left)
        )
    WHERE job.id = ANY (%(ids)s::bigint[])
    RETURNING job.id,
        job.status,
        job.meta ->> 'key_gate' AS gate
)
INSERT INTO job_places (gate, job_id)
SELECT superseded.gate, superseded.id FROM superseded WHERE superseded.status IN ('running', 'blocked')


-- keys/mark_superseded: mark jobs as superseded in their own rows, so that they stay so if their successor is erased.
--
-- ids  bigint[]  jobs that were running during a replace, which has committed
--
-- Returns nothing.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active AS job
SET meta = coalesce(job.meta, '{}') || jsonb_build_object('former_key', @key_of(job))
WHERE job.id = ANY (ARRAY(
    SELECT locked.id FROM unnest(%(ids)s::bigint[]) AS wanted (id) CROSS JOIN LATERAL @try_lock(wanted.id) AS locked
))


-- keys/index_key: put the key that a job shares into the unique index.
--
-- id  bigint  locked by the caller
--
-- Returns nothing. Fails with a unique violation if another job has the key there.
-- Locks   waits for a transaction that has written the same key.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET idempotency_key = @key_of(jobs_active)
WHERE jobs_active.id = %(id)s::bigint


-- keys/find_superseded: find the claimed jobs that must not start, because another job has newer arguments.
--
-- ids  bigint[]
--
-- Returns `id` of each.
-- Index   jobs_active_pkey, job_keys_pkey
SELECT wanted.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
WHERE (
    -- Until its first start, a debounced job gets the latest arguments instead: see lock_outdated.
    SELECT NOT (@is_debounced(job) AND job.generation = 0 AND job.started_at = job.locked_at AND NOT @has_message(job))
        AND @is_superseded(job)
    FROM jobs_active AS job
    WHERE job.id = wanted.id
)


-- keys/hand_over_dependents: make the jobs and batches that wait for superseded jobs wait for their successors.
--
-- ids            bigint[]  the jobs to check; null for up to 500 at the superseded gate
-- has_succeeded  boolean   they are running, and the caller has found that they were replaced
--
-- The caller ends the superseded jobs in the same transaction. A successor joins a batch as an outsider,
-- because it may be in another batch, or have finished.
--
-- Returns `id`, `successor_id` (null if unknown) and the `gates` that it holds up, for each superseded job.
-- Locks   jobs_active and job_batches rows, SKIP LOCKED, and the jobs' rows of job_dependencies, until commit.
-- Index   jobs_active_pkey, job_dependencies_parent, job_dependencies_pkey
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.batch_id,
        ARRAY(SELECT held.gate FROM pgjobs_gates_of(job.id, job.tenant_id, coalesce(job.batch_id, job.id), job.group_key) AS held) AS gates,
        -- A replace by an older release has recorded no successor.
        coalesce(@successor_of(job), nullif(@unfinished_holder(job.tenant_id, job.job_name, @key_of(job)), job.id)) AS successor_id
    FROM jobs_active AS job
    WHERE job.id = ANY (coalesce(%(ids)s::bigint[], ARRAY(SELECT id FROM jobs_active WHERE held_by = @superseded_gate() LIMIT 500)))
        AND (%(has_succeeded)s::boolean OR @needs_handover(job))
    FOR UPDATE SKIP LOCKED
),
memberships AS MATERIALIZED (
    SELECT member.id,
        member.batch_id,
        (SELECT true FROM job_batches WHERE job_batches.id = member.batch_id FOR NO KEY UPDATE SKIP LOCKED) AS is_locked
    FROM (
        SELECT found.id, job_batches.id FROM found JOIN job_batches ON job_batches.id = found.batch_id
        UNION
        SELECT found.id, job_batches.id
        FROM found
        JOIN job_batches ON job_batches.outsiders <> '[]' AND job_batches.outsiders @> to_jsonb(found.id)
    ) AS member (id, batch_id)
),
superseded AS MATERIALIZED (
    SELECT found.id, found.successor_id, found.gates
    FROM found
    WHERE found.id NOT IN (SELECT memberships.id FROM memberships WHERE memberships.is_locked IS NULL)
),
leaving AS MATERIALIZED (
    SELECT memberships.batch_id, superseded.id, superseded.successor_id
    FROM superseded
    JOIN memberships ON memberships.id = superseded.id
    WHERE superseded.successor_id IS NOT NULL
),
joining AS MATERIALIZED (
    SELECT leaving.batch_id, leaving.id, leaving.successor_id
    FROM leaving
    WHERE leaving.batch_id IS DISTINCT FROM coalesce(
        (SELECT job.batch_id FROM jobs_active AS job WHERE job.id = leaving.successor_id),
        (SELECT job.batch_id FROM @finished_rows(ARRAY[leaving.successor_id]) AS job LIMIT 1),
        (
            SELECT kept.batch_id
            FROM pgjobs_batch_outcomes AS kept
            WHERE kept.batch_id = leaving.batch_id AND kept.job_id = leaving.successor_id
        )
    )
),
joined AS (
    UPDATE job_batches
    SET outsiders = to_jsonb(ARRAY(
        SELECT jsonb_array_elements_text(job_batches.outsiders)::bigint
        UNION
        SELECT joining.successor_id FROM joining WHERE joining.batch_id = job_batches.id
        EXCEPT
        SELECT leaving.id FROM leaving
    ))
    WHERE job_batches.id IN (SELECT leaving.batch_id FROM leaving)
),
detached AS (
    DELETE FROM job_dependencies AS edge
    USING superseded
    WHERE edge.parent_id = superseded.id
        AND superseded.successor_id <> edge.job_id
        AND NOT @is_hook(edge)
    RETURNING edge.job_id, superseded.id, superseded.successor_id, edge.wants
),
moved AS MATERIALIZED (
    SELECT detached.job_id, detached.id, detached.successor_id, detached.wants FROM detached
    UNION ALL
    SELECT edge.job_id, joining.id, joining.successor_id, edge.wants
    FROM joining
    JOIN job_dependencies AS edge ON edge.parent_id = joining.batch_id
),
-- A dependent may already wait for the successor, with another condition. Workers may not update job_dependencies, so
-- delete that row and insert it again below.
displaced AS (
    DELETE FROM job_dependencies AS edge
    USING moved
    WHERE edge.job_id = moved.job_id AND edge.parent_id = moved.successor_id AND edge.wants <> moved.wants
    RETURNING edge.job_id, moved.id, moved.successor_id, edge.wants
),
-- The stricter condition sorts last: see Dependency.stricter.
conditions AS MATERIALIZED (
    SELECT edge.job_id, edge.id, edge.successor_id, edge.wants,
        max(edge.wants) OVER (PARTITION BY edge.job_id, edge.successor_id) AS strictest
    FROM (TABLE moved UNION ALL TABLE displaced) AS edge
),
-- The successor may have left the history: see keep_successors.
attached AS (
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants, status, fingerprint, result)
    SELECT edge.job_id, edge.successor_id, false, edge.strictest, kept.status, kept.fingerprint, kept.result
    FROM conditions AS edge
    LEFT JOIN pgjobs_batch_outcomes AS kept ON kept.batch_id = -edge.id AND kept.job_id = edge.successor_id
    UNION ALL
    -- If the successor must now succeed, it can't also provide the failure that the dependent needs, so another parent
    -- must. Keep that condition on the superseded job, which never meets it.
    SELECT edge.job_id, edge.id, false, edge.wants, NULL, NULL, NULL
    FROM conditions AS edge
    WHERE edge.wants = 'failure' AND edge.strictest = 'success'
    ON CONFLICT DO NOTHING
)
SELECT superseded.id, superseded.successor_id, superseded.gates
FROM superseded


-- keys/replace_jobs: give jobs that have not started the arguments of new ones with the same keys.
--
-- ids               bigint[]       locked by the caller, each once
-- payloads          jsonb[]        of the same length, as all that follow
-- payload_versions  smallint[]
-- metas             jsonb[]        only the entries that `given` names are used; null for none
-- scheduled_at      timestamptz[]  null for the delay from now
-- delays            interval[]     null for none
-- expires_at        timestamptz[]  null for expires_in
-- expires_in        interval[]     null for never; counted from the scheduled time
-- group_keys        text[]         null: the job stays where it is
-- postpones         boolean[]      whether the scheduled time changes too
-- sets_expiry       boolean[]      whether the expiry changes too
-- at_most           interval[]     the job starts this long after its enqueue, however often it is postponed;
--                                  null for no bound
-- debounce_gates    text[]         of the key of a debounced job; null for others
--
-- A job with dependencies keeps waiting. New arguments may lead to other gates, so any other blocked job
-- is unblocked and goes through admission again, and a job whose group changes goes to the end of it.
--
-- A next run is a job that the previous run's handler has enqueued. If any other caller changes it, it does that
-- caller's work too, so it loses its link to the previous run and its count of reruns.
-- A job's meta keeps the last `at` that it was given, and the last `expires` if that was a duration. Such an expiry
-- moves with the scheduled time.
--
-- A debounced job represents the latest change, so it must run after everything committed before that.
-- It loses its positions, and the caller assigns new ones as for a new job.
--
-- Returns `queue_name` of each job if it is pending, and the `gates` at which others may now go ahead.
-- Locks   the job_places rows of jobs that lose their positions, until commit.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT wanted.id,
        wanted.payload,
        wanted.payload_version,
        jsonb_strip_nulls(jsonb_build_object(
            'key_order', wanted.meta -> 'key_order',
            'safe_text', wanted.meta -> 'safe_text',
            'language', wanted.meta -> 'language',
            'active_zone', wanted.meta -> 'active_zone',
            'reruns', coalesce(wanted.meta -> 'reruns', @time_note(job.enqueued_for)),
            'previous_run', CASE WHEN wanted.meta -> 'previous_run' = job.previous_run THEN job.previous_run END,
            'expires_in', CASE WHEN wanted.sets_expiry THEN extract(epoch FROM wanted.expires_in)::float8 ELSE job.expires_in END
        )) AS meta,
        CASE
            WHEN NOT wanted.postpones THEN job.scheduled_at
            WHEN wanted.at_most IS NULL THEN asked.scheduled_at
            ELSE least(asked.scheduled_at, greatest(job.created_at + wanted.at_most, job.scheduled_at))
        END AS scheduled_at,
        wanted.expires_at,
        CASE WHEN wanted.sets_expiry THEN wanted.expires_in ELSE make_interval(secs => job.expires_in) END AS expires_in,
        wanted.postpones,
        wanted.sets_expiry,
        wanted.debounce_gate,
        coalesce(wanted.group_key, job.group_key) AS group_key,
        @group_gate(job.tenant_id, job.group_key) AS old_group,
        @group_gate(job.tenant_id, coalesce(wanted.group_key, job.group_key)) AS new_group,
        job.held_by,
        @is_parent_gate(job.held_by) AS has_parents
    FROM unnest(
        %(ids)s::bigint[],
        %(payloads)s::jsonb[],
        %(payload_versions)s::smallint[],
        %(metas)s::jsonb[],
        %(scheduled_at)s::timestamptz[],
        %(delays)s::interval[],
        %(expires_at)s::timestamptz[],
        %(expires_in)s::interval[],
        %(group_keys)s::text[],
        %(postpones)s::boolean[],
        %(sets_expiry)s::boolean[],
        %(at_most)s::interval[],
        %(debounce_gates)s::text[]
    ) AS wanted (
        id,
        payload,
        payload_version,
        meta,
        scheduled_at,
        delay,
        expires_at,
        expires_in,
        group_key,
        postpones,
        sets_expiry,
        at_most,
        debounce_gate
    )
    CROSS JOIN LATERAL (
        SELECT @start_time(wanted.scheduled_at, wanted.delay) AS scheduled_at
    ) AS asked
    CROSS JOIN LATERAL (
        SELECT jobs_active.tenant_id,
            jobs_active.created_at,
            jobs_active.scheduled_at,
            jobs_active.group_key,
            jobs_active.held_by,
            coalesce(jobs_active.meta #>> '{reruns,at}', jobs_active.meta #>> '{reruns,enqueued_for}')::numeric AS enqueued_for,
            jobs_active.meta -> 'previous_run' AS previous_run,
            -- A redrive may have removed the expiry.
            CASE WHEN jobs_active.expires_at IS NOT NULL THEN (jobs_active.meta ->> 'expires_in')::float8 END AS expires_in
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
        LIMIT 1
    ) AS job
),
changed AS (
    UPDATE jobs_active AS job
    SET payload = given.payload,
        payload_version = given.payload_version,
        meta = nullif(
            coalesce(job.meta - '{key_order,safe_text,language,active_zone,previous_run,reruns,expires_in}'::text[], '{}') || given.meta,
            '{}'
        ),
        scheduled_at = given.scheduled_at,
        expires_at = CASE
            WHEN given.sets_expiry THEN coalesce(given.expires_at, given.scheduled_at + given.expires_in)
            WHEN given.postpones THEN coalesce(given.scheduled_at + given.expires_in, job.expires_at)
            ELSE job.expires_at
        END,
        group_key = given.group_key,
        status = CASE
            WHEN given.has_parents THEN job.status
            WHEN given.postpones AND given.scheduled_at > statement_timestamp() THEN 'scheduled'
            WHEN job.status = 'blocked' THEN 'pending'
            ELSE job.status
        END,
        epoch = CASE WHEN job.status = 'blocked' THEN (SELECT jobs_epoch.last_value FROM jobs_epoch) ELSE job.epoch END,
        held_by = CASE WHEN given.has_parents THEN job.held_by END,
        held_cost = NULL
    FROM given
    WHERE @has_id(job, given.id)
    RETURNING job.id,
        job.status,
        job.queue_name
),
-- job_places has no index on job_id. Search from the end of the line, where a debounced job usually is.
left_places AS (
    DELETE FROM job_places
    USING given
    CROSS JOIN LATERAL unnest(ARRAY[given.old_group, given.debounce_gate]) AS line (gate)
    WHERE (given.debounce_gate IS NOT NULL OR given.old_group <> given.new_group)
        AND job_places.gate = ANY (ARRAY[line.gate])
        AND job_places.place = (
            SELECT own.place
            FROM job_places AS own
            WHERE own.gate = line.gate
                AND own.job_id = given.id
            ORDER BY own.place DESC
            LIMIT 1
        )
),
-- A postponed job gives up its group's turn, as in reschedule_jobs.
passed_over AS (
    UPDATE job_places
    SET place = -job_places.place
    FROM given
    WHERE given.debounce_gate IS NULL
        AND given.old_group = given.new_group
        AND given.postpones
        AND given.scheduled_at > statement_timestamp()
        AND job_places.gate = ANY (ARRAY[given.old_group])
        AND job_places.job_id = given.id
        AND @unindexed(job_places.place < 0)
),
joined_groups AS (
    INSERT INTO job_places (gate, job_id)
    SELECT given.new_group,
        given.id
    FROM given
    WHERE given.debounce_gate IS NULL
        AND given.new_group IS DISTINCT FROM given.old_group
)
SELECT CASE WHEN changed.status = 'pending' THEN changed.queue_name END AS queue_name,
    array_remove(ARRAY[given.held_by, given.old_group COLLATE "C"], NULL) AS gates
FROM given
JOIN changed ON changed.id = given.id
