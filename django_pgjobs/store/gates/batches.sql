-- dependencies/insert_batch: create an empty batch.
--
-- name  text  a display name; may be empty
--
-- Returns its `id`.
-- Locks   only the new row.
INSERT INTO job_batches (name)
VALUES (%(name)s::text)
RETURNING id


-- dependencies/keep_batch_open: keep a batch open until this transaction ends.
--
-- batch_id  bigint
--
-- Runs before join_batch, which then takes its snapshot after the lock. See pgjobs_close_batch.
--
-- Returns nothing useful.
-- Locks   the batch's row, shared, until commit. It waits only for a session that is closing the batch.
SELECT job_batches.id
FROM job_batches
WHERE job_batches.id = %(batch_id)s::bigint
FOR KEY SHARE


-- dependencies/join_batch: add newly inserted jobs to a batch.
--
-- batch_id  bigint
-- ids       bigint[]
--
-- Runs after keep_batch_open, in the transaction that inserts the jobs, so no claim has seen them. Handlers
-- find their batch in `meta`.
--
-- A member may depend on other members, and on anything older than the batch. Anything else might itself
-- depend on the batch, and neither would ever finish. A finished batch accepts no more members, because
-- its dependents have already been unblocked.
--
-- Returns `id` and `problem` (null, 'unknown', 'ended' or 'circle') of each. On a problem, the caller rolls back.
--         With `was_idle`, the batch had no unfinished member, so it has also ended if has_batch_ended says so.
-- Locks   only new rows.
-- Index   jobs_active_pkey, jobs_active_batch
WITH batch AS MATERIALIZED (
    SELECT found.is_over
            AND (SELECT job_batches.id FROM job_batches WHERE job_batches.id = %(batch_id)s::bigint) IS NULL AS is_unknown,
        found.is_over
            AND (SELECT job_batches.is_closed FROM job_batches WHERE job_batches.id = %(batch_id)s::bigint) AS has_ended,
        found.is_over
    FROM (
        SELECT (
            SELECT member.id
            FROM jobs_active AS member
            WHERE member.batch_id = %(batch_id)s::bigint
                AND @is_member(member)
            ORDER BY member.id
            LIMIT 1
        ) IS NULL AS is_over
    ) AS found
)
UPDATE jobs_active
SET batch_id = %(batch_id)s::bigint,
    meta = coalesce(jobs_active.meta, '{}') || jsonb_build_object('batch', %(batch_id)s::bigint),
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
FROM batch
WHERE jobs_active.id = ANY (%(ids)s::bigint[])
RETURNING jobs_active.id,
    CASE
        WHEN batch.is_unknown THEN 'unknown'
        WHEN batch.has_ended THEN 'ended'
        -- Not EXISTS, which may hash the rows of all jobs.
        WHEN (
            SELECT true
            FROM job_dependencies
            WHERE job_dependencies.job_id = jobs_active.id
                AND @unindexed(job_dependencies.parent_id >= %(batch_id)s::bigint)
                AND (
                    job_dependencies.is_batch
                    OR (
                        SELECT parent.batch_id IS DISTINCT FROM %(batch_id)s::bigint
                        FROM jobs_active AS parent
                        WHERE parent.id = job_dependencies.parent_id
                    )
                )
            LIMIT 1
        ) THEN 'circle'
    END AS problem,
    batch.is_over AS was_idle


-- dependencies/read_members_since: read the earliest time at which a member of a batch can have finished.
--
-- batch_id  bigint
--
-- The planner prunes partitions only by a value that it is given, so this is a statement of its own.
--
-- Returns one time, or null for the whole history.
-- Index   job_batches_pkey
SELECT @members_since(%(batch_id)s::bigint) AS since


-- dependencies/has_batch_ended: tell whether a batch has a finished member, and no unfinished ones except those just added.
--
-- batch_id  bigint
-- count     int          how many jobs join_batch has just added
-- since     timestamptz  from read_members_since
--
-- Both are read in one snapshot, because another session may have added members since join_batch.
--
-- Returns one boolean.
-- Index   jobs_active_batch, jobs_completed_batch, in the partitions since then
SELECT (
        EXISTS (SELECT FROM jobs_completed AS job WHERE job.batch_id = %(batch_id)s::bigint AND job.completed_at >= @given_since())
        OR EXISTS (SELECT FROM pgjobs_batch_outcomes AS kept WHERE kept.batch_id = %(batch_id)s::bigint)
    )
    AND (SELECT count(*) FROM jobs_active AS member WHERE member.batch_id = %(batch_id)s::bigint) = %(count)s::integer AS has_ended


-- dependencies/find_outsiders: find which of the given jobs are unfinished and not in the batch.
--
-- batch_id  bigint
-- ids       bigint[]
--
-- Returns `id` of each.
-- Index   jobs_active_pkey
SELECT jobs_active.id
FROM jobs_active
WHERE jobs_active.id = ANY (%(ids)s::bigint[])
    AND jobs_active.batch_id IS DISTINCT FROM %(batch_id)s::bigint


-- dependencies/keep_outsiders: record the existing jobs that held the keys of members of a new batch.
--
-- batch_id  bigint
-- ids       bigint[]
--
-- This cannot be stored on the jobs' own rows: they may be in another batch, locked or finished.
--
-- Returns nothing.
-- Locks   only the new row.
UPDATE job_batches
SET outsiders = to_jsonb(%(ids)s::bigint[])
WHERE job_batches.id = %(batch_id)s::bigint


-- dependencies/read_outsiders: read the existing jobs that held the keys of members of the given batches.
--
-- ids  bigint[]  ids that are not batches are ignored
--
-- Returns `batch_id` and `job_ids` of each batch.
SELECT job_batches.id AS batch_id,
    ARRAY(SELECT jsonb_array_elements(job_batches.outsiders)::bigint) AS job_ids
FROM job_batches
WHERE job_batches.id = ANY (%(ids)s::bigint[])


-- dependencies/count_batch: count the members of a batch by status.
--
-- batch_id  bigint
-- since     timestamptz  from read_members_since
--
-- Existing jobs that held the keys of members count too. Members that were deleted under database format 2,
-- which did not save their outcome, count as cancelled unless they had succeeded.
--
-- Returns the counts `unfinished`, `completed`, `dead`, `cancelled` and, of those, `unneeded`. There is no row if
--         `since` is out of date, because a member may have finished before it.
-- Index   jobs_active_batch, jobs_completed_batch, in the partitions since then
WITH batch AS MATERIALIZED (
    SELECT job_batches.outsiders,
        job_batches.purged
    FROM job_batches
    WHERE job_batches.id = %(batch_id)s::bigint
),
kept AS MATERIALIZED (
    SELECT saved.status, saved.fingerprint FROM pgjobs_batch_outcomes AS saved WHERE saved.batch_id = %(batch_id)s::bigint
),
outsiders AS MATERIALIZED (
    SELECT jsonb_array_elements(batch.outsiders)::bigint AS id FROM batch
),
members AS (
    SELECT kept.status, kept.fingerprint FROM kept
    UNION ALL
    SELECT 'pending', NULL FROM jobs_active WHERE jobs_active.batch_id = %(batch_id)s::bigint
    UNION ALL
    SELECT job.status, @fingerprint_if_cancelled(job, @given_since())
    FROM jobs_completed AS job
    WHERE job.batch_id = %(batch_id)s::bigint
        AND job.completed_at >= @given_since()
    UNION ALL
    SELECT 'pending', NULL FROM outsiders WHERE @is_unfinished(outsiders.id)
    UNION ALL
    SELECT job.status, job.fingerprint FROM @finished_jobs(ARRAY(SELECT outsiders.id FROM outsiders)) AS job
)
SELECT count(*) FILTER (WHERE members.status = 'pending')::integer AS unfinished,
    count(*) FILTER (WHERE members.status = 'completed')::integer AS completed,
    count(*) FILTER (WHERE members.status = 'dead')::integer AS dead,
    count(*) FILTER (WHERE members.status = 'cancelled')::integer
        + greatest(0, (SELECT batch.purged FROM batch) - (SELECT count(*)::integer FROM kept WHERE @has_failed(kept)))
        AS cancelled,
    count(*) FILTER (WHERE members.status = 'cancelled' AND @is_unneeded(members))::integer AS unneeded
FROM members
HAVING %(since)s::timestamptz IS NULL OR %(since)s::timestamptz <= @members_since(%(batch_id)s::bigint)


-- dependencies/keep_members: save the outcomes of batch members whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- A batch that has neither dependents nor unfinished members is about to be pruned. Only its failures are
-- saved, in case it gets a dependent first. Like keep_parents, this runs after delete_dependencies.
--
-- Returns nothing.
-- Locks   only the new rows.
WITH batches AS MATERIALIZED (
    SELECT job_batches.id,
        pgjobs_batch_has_reader(job_batches.id) AS has_reader,
        EXISTS (SELECT FROM job_dependencies WHERE job_dependencies.parent_id = job_batches.id)
            OR @has_unfinished_member(job_batches.id) AS is_needed
    FROM job_batches
    WHERE @earliest_end(job_batches) < %(ends_at)s::timestamptz
        OR NOT job_batches.is_chronological
)
INSERT INTO pgjobs_batch_outcomes (batch_id, job_id, status, fingerprint, job_name, result)
SELECT batches.id,
    member.id,
    member.status,
    member.fingerprint,
    member.job_name,
    @saved_result(member, batches.has_reader)
FROM jobs_completed AS member
JOIN batches ON batches.id = member.batch_id
WHERE @is_in_partition(member)
    AND (batches.is_needed OR batches.has_reader OR @has_failed(member))
ON CONFLICT (batch_id, job_id) DO NOTHING


-- dependencies/prune_batches: delete up to `limit` finished batches that were created before the retention period.
--
-- retention  interval  how long history is kept
-- limit      int       at least 1
--
-- Returns `id` of each.
-- Index   jobs_active_batch
WITH forgotten AS (
    DELETE FROM job_batches
    WHERE job_batches.id = ANY (
            ARRAY(
                SELECT old.id
                FROM job_batches AS old
                WHERE old.created_at < statement_timestamp() - %(retention)s::interval
                    AND NOT @has_unfinished_member(old.id)
                    -- Dependents that are still blocked, or may be redriven, need the members' outcomes.
                    AND NOT EXISTS (SELECT FROM job_dependencies WHERE job_dependencies.parent_id = old.id)
                    AND NOT pgjobs_batch_has_reader(old.id)
                ORDER BY old.id
                LIMIT %(limit)s::integer
            )
        )
    RETURNING job_batches.id
),
outcomes AS (
    DELETE FROM pgjobs_batch_outcomes
    WHERE pgjobs_batch_outcomes.batch_id = ANY (ARRAY(SELECT forgotten.id FROM forgotten))
)
SELECT forgotten.id
FROM forgotten
