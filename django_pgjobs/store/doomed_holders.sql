-- keys/find_doomed: find the holders of keys that will be cancelled because of a parent that the new job doesn't need.
--
-- ids               bigint[]  the holder of each new job's key
-- shared_positions  bigint[]  with the next: each new job's position in `ids` (from 1), and a parent that it needs
-- shared_ids        bigint[]
--
-- A job that is being cancelled counts as failed, because its dependents are cancelled even if it completes. Those of
-- a superseded job aren't: they wait for its successor. As in verdicts, a job that cannot be found has failed.
--
-- Returns `position` of each. A row with a `batch_id` counts only if has_failed_member is true of that batch.
-- Index   job_dependencies_pkey, jobs_active_pkey, jobs_active_batch
WITH RECURSIVE needed (position, id) AS (
    SELECT holder.position, parent.id
    FROM unnest((SELECT %(ids)s::bigint[])) WITH ORDINALITY AS holder (id, position)
    CROSS JOIN LATERAL @few(@needed_parents(holder.id)) AS parent (id)
    WHERE (holder.position, parent.id) NOT IN (
        SELECT shared.position, shared.id
        FROM unnest(%(shared_positions)s::bigint[], %(shared_ids)s::bigint[]) AS shared (position, id)
    )
    UNION
    SELECT needed.position, parent.id
    FROM needed
    CROSS JOIN LATERAL @few(
        @needed_parents(needed.id) || ARRAY(
            SELECT member.id
            FROM jobs_active AS member
            WHERE member.batch_id = needed.id
                AND (member.cancel_requested OR @is_parent_gate(member.held_by))
        )
    ) AS parent (id)
)
SELECT DISTINCT needed.position,
    CASE WHEN @is_batch(needed.id) THEN needed.id END AS batch_id
FROM needed
WHERE @is_batch(needed.id) OR coalesce(
    (
        SELECT CASE WHEN jobs_active.cancel_requested THEN NOT @is_superseded(own) ELSE @has_forfeited(jobs_active) END
        FROM jobs_active
        CROSS JOIN LATERAL @readable_key_columns() AS own
        WHERE jobs_active.id = needed.id
    ),
    (
        SELECT @has_failed(saved)
        FROM job_dependencies AS saved
        WHERE saved.parent_id = needed.id AND saved.wants = 'success' AND saved.status IS NOT NULL
        LIMIT 1
    ),
    (SELECT @has_failed(ended) FROM @finished_jobs(ARRAY[needed.id]) AS ended LIMIT 1),
    true
)


-- keys/has_failed_member: read whether a member of a batch has failed.
--
-- batch_id  bigint
-- since     timestamptz  from read_members_since
--
-- Unlike the fragment batch_outcome, this needs only the columns of the history that a producer may read.
--
-- Returns one boolean.
-- Index   jobs_completed_batch, in the partitions since then
SELECT coalesce(
    (SELECT true FROM job_batches WHERE job_batches.id = %(batch_id)s::bigint AND job_batches.purged > 0),
    (SELECT true FROM pgjobs_batch_outcomes AS kept WHERE kept.batch_id = %(batch_id)s::bigint AND @has_failed(kept) LIMIT 1),
    (
        SELECT true
        FROM jobs_completed AS member
        WHERE member.batch_id = %(batch_id)s::bigint AND member.completed_at >= @given_since() AND @has_failed(member)
        LIMIT 1
    ),
    false
) AS has_failed


-- keys/mark_forfeited: keep a job whose key an enqueue has taken from running, even if its parents succeed after all.
--
-- id  bigint  locked by the caller
--
-- resolve_dependents reads the mark, because a producer may not end jobs.
--
-- Returns nothing.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET meta = coalesce(jobs_active.meta, '{}') || jsonb_build_object('forfeited', true)
WHERE jobs_active.id = %(id)s::bigint
