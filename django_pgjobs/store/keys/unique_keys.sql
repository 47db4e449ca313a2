-- keys/read_options: read the options of the existing jobs that duplicate enqueues have returned.
--
-- ids  bigint[]
--
-- Returns `id`, `queue`, `priority`, `created_at`, `started_at`, `scheduled_at`, `expires_at` and `meta` of each.
-- Index   jobs_active_pkey
SELECT job.id, job.queue_name AS queue, job.priority,
    job.created_at, job.started_at, job.scheduled_at, job.expires_at, job.meta::text AS meta
FROM jobs_active AS job
WHERE job.id = ANY (%(ids)s::bigint[])


-- keys/share_keys: record the keys of jobs that do not hold them in the unique index.
--
-- ids        bigint[]
-- key_gates  text[]    of the same length; see pgjobs_jobs_with_key
-- keys       text[]    null for a debounced job, which never has duplicates
-- formers    jsonb[]   the gates of a debounced job's key by its former names, for keep_debounced; or null
--
-- The job's `meta` gets a copy of these, which stays with it in the history.
--
-- Returns nothing.
-- Locks   rows that the caller has written or locked; a slot and its job_keys rows, until commit.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT shared.gate,
        shared.shared_key,
        shared.former_gates,
        shared.id
    FROM unnest(%(key_gates)s::text[], %(keys)s::text[], %(formers)s::jsonb[], %(ids)s::bigint[])
        AS shared (gate, shared_key, former_gates, id)
),
copied AS (
    UPDATE jobs_active
    SET meta = coalesce(jobs_active.meta, '{}')
        || jsonb_strip_nulls(jsonb_build_object('key_gate', given.gate, 'shared_key', given.shared_key, 'former_gates', given.former_gates))
    FROM given
    WHERE @has_id(jobs_active, given.id)
        AND jobs_active.meta ->> 'key_gate' IS NULL
    RETURNING jobs_active.tenant_id, jobs_active.job_name, jobs_active.idempotency_key, given.gate, given.shared_key
),
-- Write a marker, because only a unique index can show probe_sharers a row that its snapshot hides. Each transaction
-- takes a free slot, so jobs with different parents don't wait for each other. A replace writes its own record instead.
marked AS (
    INSERT INTO job_keys (@key_columns())
    SELECT DISTINCT ON (copied.gate) copied.tenant_id, copied.job_name,
        copied.gate || '/' || coalesce((SELECT slot FROM @marker_slots() WHERE pg_try_advisory_xact_lock(1785881963, slot) LIMIT 1), 0),
        0, statement_timestamp(), statement_timestamp() + interval '1 day'
    FROM copied
    WHERE copied.shared_key IS NOT NULL
        AND copied.idempotency_key IS NOT NULL
    ORDER BY copied.gate
    ON CONFLICT (tenant_id, job_name, idempotency_key) DO UPDATE SET expires_at = excluded.expires_at
)
INSERT INTO job_places (gate, job_id)
SELECT given.gate,
    given.id
FROM given


-- keys/list_marker_slots: list the slots in which share_keys may have left a marker that this transaction can't see.
--
-- Returns each `slot`; none at READ COMMITTED.
-- Locks   nothing.
SELECT slot
FROM @marker_slots()
WHERE @keeps_snapshot()


-- keys/probe_sharers: raise a serialization failure if share_keys has marked a key since the transaction's snapshot.
--
-- tenant_ids        bigint[]
-- job_names         text[]    of the same length
-- idempotency_keys  text[]    the gates of the keys
-- slots             int[]     from list_marker_slots, each checked for every key
--
-- Returns nothing.
-- Locks   job_keys rows, waiting, until the caller rolls this back.
INSERT INTO job_keys (@key_columns())
SELECT given.tenant_id, given.job_name, given.gate || '/' || slot, 0, statement_timestamp(), statement_timestamp()
FROM unnest(%(tenant_ids)s::bigint[], %(job_names)s::text[], %(idempotency_keys)s::text[]) AS given (tenant_id, job_name, gate)
CROSS JOIN unnest(%(slots)s::integer[]) AS slot
ORDER BY given.gate, slot
ON CONFLICT DO NOTHING


-- keys/find_sharers: find the duplicates of new jobs that the unique index would not show.
--
-- tenant_ids        bigint[]
-- job_names         text[]     of the same length, as all that follow
-- idempotency_keys  text[]
-- key_gates         text[]
-- parent_keys       text[]     the key in the unique index of a job that has parents; null for others
--
-- Returns `position` (from 1) of each job that has one, and the `holder_id` to return in its place, or null if
-- the jobs have different parents, or the unique index has to decide.
-- Index   job_places_pkey, jobs_active_idempotency, jobs_active_pkey
SELECT wanted.position,
    CASE
        WHEN wanted.parent_key IS NULL THEN @unfinished_holder(wanted.tenant_id, wanted.job_name, wanted.idempotency_key)
        ELSE (SELECT former.id FROM @former_holder(wanted.parent_key, wanted.key_gate) AS former)
    END AS holder_id
FROM unnest(
    %(tenant_ids)s::bigint[],
    %(job_names)s::text[],
    %(idempotency_keys)s::text[],
    %(key_gates)s::text[],
    %(parent_keys)s::text[]
) WITH ORDINALITY AS wanted (tenant_id, job_name, idempotency_key, key_gate, parent_key, position)
WHERE CASE
    WHEN (SELECT true FROM job_places WHERE job_places.gate = wanted.key_gate AND (
        SELECT NOT @is_too_late(job, statement_timestamp()) FROM jobs_active AS job WHERE job.id = job_places.job_id
    ) LIMIT 1) THEN true
    WHEN wanted.parent_key IS NOT NULL THEN @unfinished_holder(wanted.tenant_id, wanted.job_name, wanted.idempotency_key) IS NOT NULL
END


-- keys/find_holders: find the jobs that enqueues with some keys would return.
--
-- tenant_ids        bigint[]
-- job_names         text[]     of the same length, as all that follow
-- idempotency_keys  text[]
-- are_throttled     boolean[]  whether unique_for applies
--
-- Returns `position` (from 1) of each key, and the `id` of its holder or null.
-- Index   jobs_active_idempotency, jobs_active_pkey, job_keys_pkey
SELECT wanted.position,
    CASE
        WHEN wanted.is_throttled THEN coalesce(
            (SELECT holder.id FROM @throttled_holder(wanted.tenant_id, wanted.job_name, wanted.key) AS holder),
            (
                SELECT ended.id
                FROM @key_period(wanted.tenant_id, wanted.job_name, wanted.key) AS period
                CROSS JOIN @finished_jobs(ARRAY[period.job_id]) AS ended
                WHERE ended.status = 'completed'
            )
        )
        ELSE @unfinished_holder(wanted.tenant_id, wanted.job_name, wanted.key)
    END AS id
FROM unnest(%(tenant_ids)s::bigint[], %(job_names)s::text[], %(idempotency_keys)s::text[], %(are_throttled)s::boolean[])
    WITH ORDINALITY AS wanted (tenant_id, job_name, key, is_throttled, position)


-- keys/find_expired: find the expired jobs that still have some keys in the unique index.
--
-- tenant_ids        bigint[]
-- job_names         text[]     of the same length, as all that follow
-- idempotency_keys  text[]
--
-- Returns `id` of each.
-- Index   jobs_active_idempotency
SELECT entry.id
FROM unnest(%(tenant_ids)s::bigint[], %(job_names)s::text[], %(idempotency_keys)s::text[]) AS wanted (tenant_id, job_name, key)
CROSS JOIN LATERAL @index_entry(wanted.tenant_id, wanted.job_name, wanted.key) AS entry
WHERE entry.is_expired


-- keys/release_keys: take the keys of expired jobs out of the unique index, for new jobs.
--
-- ids  bigint[]
--
-- The jobs are left to expire_jobs, because a producer may not finish jobs. A redrive restores the key.
--
-- Returns `id` of each job changed.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active AS job
SET idempotency_key = NULL,
    meta = coalesce(job.meta, '{}') || jsonb_build_object('expired_key', job.idempotency_key)
WHERE job.id = ANY (ARRAY(
    SELECT locked.id
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL @try_lock_if(
        wanted.id, jobs_active.idempotency_key IS NOT NULL AND @is_too_late(jobs_active, statement_timestamp())
    ) AS locked
))
RETURNING job.id


-- keys/give_up_keys: free the keys of jobs that are about to be cancelled, whether they hold or share them.
--
-- ids  bigint[]  locked by the caller
--
-- As after release_keys, a redrive restores the key.
--
-- Returns nothing.
-- Locks   the jobs' rows of job_places, until commit.
-- Index   jobs_active_pkey, job_places_pkey
@free_keys(%(ids)s::bigint[])


-- keys/find_duplicates: find the unfinished jobs that have some keys, and whether they have started.
--
-- tenant_ids        bigint[]
-- job_names         text[]    of the same length, as all that follow
-- idempotency_keys  text[]
-- key_gates         text[]    see pgjobs_jobs_with_key
-- starts_within     interval  a worker starts or requeues a job within this time of claiming it
-- own_id            bigint    the job whose handler is asking, which has started; null for none
--
-- Returns `position` (from 1), `id`, `state`, `holds_key`, `is_latest`, `is_superseded` and `awaits_parents`: see
-- store.keys.unique_keys.Duplicate.
-- Index   jobs_active_idempotency, jobs_active_pkey
SELECT wanted.position,
    twin.id,
    job.state,
    job.idempotency_key IS NOT DISTINCT FROM wanted.idempotency_key AS holds_key,
    twin.id IN (SELECT latest.job_id FROM @key_period(wanted.tenant_id, wanted.job_name, wanted.key_gate) AS latest) AS is_latest,
    job.is_superseded,
    job.awaits_parents
FROM unnest(
    %(tenant_ids)s::bigint[],
    %(job_names)s::text[],
    %(idempotency_keys)s::text[],
    %(key_gates)s::text[]
) WITH ORDINALITY AS wanted (tenant_id, job_name, idempotency_key, key_gate, position)
CROSS JOIN pgjobs_jobs_with_key(wanted.tenant_id, wanted.job_name, wanted.idempotency_key, wanted.key_gate) AS twin
CROSS JOIN LATERAL (
    SELECT jobs_active.idempotency_key,
        CASE
            WHEN jobs_active.locked_at > clock_timestamp() - %(starts_within)s::interval
                AND jobs_active.locked_at <= clock_timestamp()
                AND jobs_active.id IS DISTINCT FROM %(own_id)s::bigint THEN 'claimed'
            WHEN jobs_active.locked_at IS NOT NULL THEN 'running'
            WHEN @is_too_late(jobs_active, clock_timestamp()) THEN 'expired'
            WHEN @has_started(jobs_active) THEN 'started'
            WHEN jobs_active.meta ? 'former_key' OR jobs_active.held_by = @superseded_gate() THEN 'expired'
            WHEN @is_standing_by(jobs_active) THEN 'successor'
            ELSE 'waiting'
        END AS state,
        @is_superseded(own) AS is_superseded,
        @is_parent_gate(jobs_active.held_by) IS TRUE AS awaits_parents
    FROM jobs_active
    CROSS JOIN LATERAL @readable_key_columns() AS own
    WHERE jobs_active.id = twin.id
    LIMIT 1
) AS job


-- keys/match_keys: find out which of some keys belong to jobs that are running, or have just finished.
--
-- ids               bigint[]  the jobs
-- tenant_ids        bigint[]
-- idempotency_keys  text[]    of the same length, as the one that follows
-- key_gates         text[]    see pgjobs_jobs_with_key
--
-- Returns `position` (from 1) and `id`.
-- Index   jobs_active_pkey
WITH own AS MATERIALIZED (
    SELECT job.id, job.tenant_id, job.idempotency_key, job.meta ->> 'key_gate' AS key_gate
    FROM unnest(%(ids)s::bigint[]) AS given (id)
    CROSS JOIN LATERAL (
        SELECT id, tenant_id, idempotency_key, meta FROM jobs_active WHERE jobs_active.id = given.id
        UNION ALL
        SELECT id, tenant_id, idempotency_key, meta FROM @finished_rows(ARRAY[given.id])
        LIMIT 1
    ) AS job
)
SELECT wanted.position,
    own.id
FROM unnest(%(tenant_ids)s::bigint[], %(idempotency_keys)s::text[], %(key_gates)s::text[])
    WITH ORDINALITY AS wanted (tenant_id, idempotency_key, key_gate, position)
JOIN own ON own.tenant_id = wanted.tenant_id
    AND (own.idempotency_key = wanted.idempotency_key OR own.key_gate = wanted.key_gate)


-- keys/read_own_jobs: read what decides whether jobs that are running, or have just finished, get a next run.
--
-- ids  bigint[]
--
-- Returns `id`, `is_cancelled` and `enqueued_for`: see store.keys.unique_keys.SelfEnqueuingJob.
-- Index   jobs_active_pkey
SELECT given.id,
    job.is_cancelled,
    -- A retry and a redrive overwrite the time.
    CASE WHEN job.claims = 1 AND job.generation = 0 THEN extract(epoch FROM job.scheduled_at)::float8 END AS enqueued_for
FROM unnest(%(ids)s::bigint[]) AS given (id)
CROSS JOIN LATERAL (
    SELECT cancel_requested AS is_cancelled, claims, generation, scheduled_at FROM jobs_active WHERE jobs_active.id = given.id
    UNION ALL
    SELECT status = 'cancelled', claims, generation, scheduled_at FROM @finished_rows(ARRAY[given.id])
    LIMIT 1
) AS job


-- keys/lock_debounced: lock one job for each key that has not started, and that no other session has locked.
--
-- tenant_ids        bigint[]
-- job_names         text[]    of the same length, as all that follow
-- idempotency_keys  text[]    no key of a tenant and name twice
-- key_gates         text[]    see pgjobs_jobs_with_key
--
-- Never waits. A caller that gets no job inserts one, which may cause an extra run but never a missed one.
-- A job with dependencies is left alone, because the new one has none.
--
-- Returns `position` (from 1) and `id`.
-- Locks   jobs_active rows, and job_places rows of jobs that are gone, SKIP LOCKED, until commit.
-- Index   jobs_active_idempotency, jobs_active_pkey
WITH gone AS MATERIALIZED (
    SELECT job_places.gate,
        job_places.place
    FROM job_places
    WHERE job_places.gate = ANY (%(key_gates)s::text[])
        AND NOT @is_unfinished(job_places.job_id)
    FOR UPDATE SKIP LOCKED
),
swept AS (
    DELETE FROM job_places
    USING gone
    WHERE job_places.gate = ANY (ARRAY[gone.gate])
        AND job_places.place = ANY (ARRAY[gone.place])
),
locked AS MATERIALIZED (
    SELECT wanted.position,
        job.id
    FROM unnest(
        %(tenant_ids)s::bigint[],
        %(job_names)s::text[],
        %(idempotency_keys)s::text[],
        %(key_gates)s::text[]
    ) WITH ORDINALITY AS wanted (tenant_id, job_name, idempotency_key, key_gate, position)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = ANY (
                ARRAY(
                    SELECT twin.id
                    FROM pgjobs_jobs_with_key(
                        wanted.tenant_id, wanted.job_name, wanted.idempotency_key, wanted.key_gate
                    ) AS twin
                )
            )
            AND NOT @has_started(jobs_active)
            AND NOT @has_expired(jobs_active, statement_timestamp())
            AND NOT @is_parent_gate(jobs_active.held_by)
        LIMIT 1
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
)
SELECT locked.position,
    locked.id
FROM locked


-- keys/lock_outdated: lock the waiting debounced jobs whose key has a job that was committed later.
--
-- ids  bigint[]  debounced jobs that were just claimed, and have been admitted or blocked
--
-- Overlapping transactions each write a job. A group or a limit may delay the earlier job, which would then run last,
-- with old arguments. So the caller gives it the arguments of the latest job. The latest job may have finished
-- while the earlier one was being blocked.
--
-- Returns `id` of each, with `job_name`, `tenant_id`, `payload`, `payload_version`, `meta` and `group_key`
--         of the latest.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH outdated AS MATERIALIZED (
    SELECT job.id,
        latest.job_id AS latest_id
    FROM (
        SELECT DISTINCT (SELECT jobs_active.meta ->> 'key_gate' FROM jobs_active WHERE jobs_active.id = given.id) AS gate
        FROM unnest(%(ids)s::bigint[]) AS given (id)
    ) AS claimed
    CROSS JOIN LATERAL (
        SELECT job_places.job_id
        FROM job_places
        WHERE job_places.gate = claimed.gate
        ORDER BY job_places.place DESC
        LIMIT 1
    ) AS latest
    JOIN job_places AS earlier ON earlier.gate = claimed.gate
        AND earlier.job_id <> latest.job_id
    CROSS JOIN LATERAL @try_lock_if(earlier.job_id, NOT @has_started(jobs_active)) AS job
)
SELECT outdated.id,
    latest.job_name,
    latest.tenant_id,
    latest.payload::text AS payload,
    latest.payload_version,
    latest.meta::text AS meta,
    latest.group_key
FROM outdated
CROSS JOIN LATERAL (
    SELECT job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta, job.group_key
    FROM jobs_active AS job
    WHERE job.id = outdated.latest_id
    UNION ALL
    SELECT job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta, job.group_key
    FROM @finished_rows(ARRAY[outdated.latest_id]) AS job
    WHERE job.completed_at > statement_timestamp() - interval '1 minute'
        AND job.status <> 'cancelled'
    LIMIT 1
) AS latest
-- Skip jobs that already have the latest arguments and locale, or a blocked job would be unblocked and claimed in a loop.
WHERE jsonb_build_array(latest.payload, latest.meta -> 'key_order', latest.meta -> 'language', latest.meta -> 'active_zone') <> (
    SELECT jsonb_build_array(payload, meta -> 'key_order', meta -> 'language', meta -> 'active_zone')
    FROM jobs_active
    WHERE jobs_active.id = outdated.id
)


-- keys/find_next_runs: find the unfinished next runs that the handlers of some unfinished jobs have enqueued.
--
-- ids  bigint[]
--
-- Returns `id` of each next run, and the `previous_id`.
-- Index   jobs_active_pkey, job_places_pkey
SELECT next_run.id, job.id AS previous_id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
JOIN jobs_active AS job ON @has_id(job, wanted.id)
CROSS JOIN LATERAL @next_runs(job) AS next_run


-- keys/unlink_next_runs: unlink next runs from the jobs that enqueued them, so that cancelling those doesn't cancel them.
--
-- ids  bigint[]  of the next runs
--
-- Returns nothing.
-- Locks   those jobs, until commit. It waits for them, so the caller runs it before it locks other jobs.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET meta = nullif(jobs_active.meta - 'previous_run', '{}')
FROM unnest(%(ids)s::bigint[]) AS given (id)
WHERE @has_id(jobs_active, given.id)


-- keys/keep_keys: record which jobs hold some keys, and until when.
--
-- tenant_ids        bigint[]
-- job_names         text[]      of the same length, as all that follow
-- idempotency_keys  text[]      no key of a tenant and name twice
-- key_gates         text[]      to store in place of the keys; null to store the keys
-- job_ids           bigint[]
-- periods           interval[]  from now
-- ends_at           timestamptz[]  a schedule's next time, which ends the period if it is in its second half; or null
--
-- A run that is later than that keeps the full period, so that the next run doesn't repeat its work at once.
--
-- Returns nothing.
-- Locks   the rows of job_keys, in the order of their keys, until commit.
-- Index   job_keys_pkey
INSERT INTO job_keys (@key_columns())
SELECT given.tenant_id,
    given.job_name,
    coalesce(given.key_gate, given.idempotency_key),
    given.job_id,
    statement_timestamp(),
    least(
        statement_timestamp() + given.period,
        CASE WHEN given.ends_at > statement_timestamp() + given.period / 2 THEN given.ends_at END
    )
FROM unnest(
    %(tenant_ids)s::bigint[],
    %(job_names)s::text[],
    %(idempotency_keys)s::text[],
    %(key_gates)s::text[],
    %(job_ids)s::bigint[],
    %(periods)s::interval[],
    %(ends_at)s::timestamptz[]
) AS given (tenant_id, job_name, idempotency_key, key_gate, job_id, period, ends_at)
-- Not by gate: that is a hash, which sorts differently from the keys that the caller already holds.
ORDER BY @key_lock_order(given)
ON CONFLICT (tenant_id, job_name, idempotency_key) DO UPDATE
SET job_id = excluded.job_id,
    taken_at = excluded.taken_at,
    expires_at = excluded.expires_at


-- keys/keep_debounced: for the key of each given job, record the latest job that has started; see successor_of.
--
-- ids     bigint[]  debounced jobs that are about to start
-- period  interval  how long to keep the record
--
-- Returns nothing.
-- Locks   job_keys rows, in the order of their keys, until commit. Only workers write these.
-- Index   jobs_active_pkey, job_places_pkey, job_keys_pkey
WITH starting AS MATERIALIZED (
    SELECT own.tenant_id, own.job_name, own.meta ->> 'key_gate' AS gate, own.id, own.created_at, own.generation, own.meta
    FROM jobs_active AS own
    WHERE own.id = ANY (%(ids)s::bigint[])
        AND @is_debounced(own)
),
last_in_line AS (
    SELECT DISTINCT ON (line.gate) job.tenant_id, job.job_name, line.gate, job.id, job.started_at, job.meta
    FROM job_places AS line
    CROSS JOIN LATERAL (
        SELECT one.id, one.tenant_id, one.job_name, one.started_at, one.meta FROM jobs_active AS one WHERE one.id = line.job_id LIMIT 1
    ) AS job
    WHERE line.gate = ANY (ARRAY(SELECT starting.gate FROM starting))
        AND job.started_at IS NOT NULL
    ORDER BY line.gate, line.place DESC
)
INSERT INTO job_keys (@key_columns())
SELECT DISTINCT ON (known.gate) job.tenant_id, known.name, known.gate, job.id, job.taken_at, statement_timestamp() + %(period)s::interval
FROM (
    SELECT tenant_id, job_name, gate, id, started_at AS taken_at, meta FROM last_in_line
    UNION ALL
    -- A redriven job has no position, and supersedes only the jobs from before its original enqueue.
    SELECT tenant_id, job_name, gate, id, created_at, meta FROM starting WHERE generation > 0
) AS job
CROSS JOIN jsonb_each_text(coalesce(job.meta -> 'former_gates', '{}') || jsonb_build_object(job.job_name, job.gate)) AS known (name, gate)
ORDER BY known.gate, job.taken_at DESC, job.id DESC
ON CONFLICT (tenant_id, job_name, idempotency_key) DO UPDATE
SET job_id = excluded.job_id,
    taken_at = excluded.taken_at,
    expires_at = excluded.expires_at


-- keys/find_successes: find which of the given finished jobs have succeeded, if they are still in the history.
--
-- ids    bigint[]
-- since  timestamptz  none has finished before, so that earlier partitions are left out
--
-- Returns `id` of each.
-- Index   jobs_completed_pkey
SELECT wanted.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
WHERE @keeps_key(wanted.id, %(since)s::timestamptz)


-- keys/find_by_key: find the job that a key stands for.
--
-- tenant_id        bigint
-- job_name         text
-- idempotency_key  text
-- key_gate         text    see pgjobs_jobs_with_key
--
-- That is the successor of a job that is being cancelled, or else the key's holder, or else the newest job that
-- shares it, or else the job of its unique_for period.
--
-- Returns `id`, which is null if there is none.
-- Index   jobs_active_idempotency, jobs_active_pkey
SELECT coalesce(
    @standby_with_key(wanted.tenant_id, wanted.job_name, wanted.key, %(key_gate)s::text),
    @unfinished_holder(wanted.tenant_id, wanted.job_name, wanted.key),
    (
        SELECT max(twin.id)
        FROM pgjobs_jobs_with_key(wanted.tenant_id, wanted.job_name, wanted.key, %(key_gate)s::text) AS twin
        WHERE @is_unfinished(twin.id)
    ),
    (SELECT period.job_id FROM @key_period(wanted.tenant_id, wanted.job_name, wanted.key) AS period)
) AS id
FROM (VALUES (%(tenant_id)s::bigint, %(job_name)s::text, %(idempotency_key)s::text)) AS wanted (tenant_id, job_name, key)


-- keys/find_dead_by_key: find the latest finished job with a key, if that is dead.
--
-- tenant_id        bigint
-- job_names        text[]  its name and its former ones
-- idempotency_key  text
--
-- The history has no index on keys, so this reads all dead jobs, and after a match, the later jobs.
--
-- Returns `id`, or no row.
-- Index   jobs_completed_unsuccessful, in every partition
WITH dead AS MATERIALIZED (
    SELECT max(job.id) AS id
    FROM jobs_completed AS job
    WHERE job.status = 'dead'
        AND job.job_name = ANY (%(job_names)s::text[])
        AND (job.tenant_id, @key_of(job)) = (%(tenant_id)s::bigint, %(idempotency_key)s::text)
)
SELECT dead.id
FROM dead
WHERE CASE WHEN dead.id IS NOT NULL THEN (
    SELECT true
    FROM jobs_completed AS later
    WHERE later.id > dead.id
        AND later.job_name = ANY (%(job_names)s::text[])
        AND (later.tenant_id, @key_of(later)) = (%(tenant_id)s::bigint, %(idempotency_key)s::text)
    LIMIT 1
) IS NULL END


-- keys/prune_keys: delete up to `limit` keys whose period is over and whose job has started.
--
-- limit  int  at least 1
--
-- Returns `job_id` of each.
-- Locks   job_keys rows, SKIP LOCKED, until commit.
-- Index   job_keys_expiry, jobs_active_pkey
WITH gone AS MATERIALIZED (
    SELECT job_keys.ctid
    FROM job_keys
    WHERE job_keys.expires_at <= statement_timestamp()
        AND (
            SELECT jobs_active.id
            FROM jobs_active
            WHERE jobs_active.id = job_keys.job_id
                AND (NOT @has_started(jobs_active) OR starts_with(job_keys.job_name, @need_prefix()))
        ) IS NULL
    ORDER BY job_keys.expires_at
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
),
-- Also delete the outcomes that keep_successors has saved for superseded jobs that have finished since.
outcomes AS MATERIALIZED (
    @prune(pgjobs_batch_outcomes, pgjobs_batch_outcomes.batch_id < 0 AND NOT @is_unfinished(-pgjobs_batch_outcomes.batch_id))
)
DELETE FROM job_keys
WHERE job_keys.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
RETURNING job_keys.job_id
