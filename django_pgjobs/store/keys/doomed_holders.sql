-- keys/find_doomed: find the holders of keys that will be cancelled because of a parent that the new job doesn't need.
--
-- ids               bigint[]  the holder of each new job's key
-- shared_positions  bigint[]  with the next: each new job's position in `ids` (from 1), and a parent that it needs
-- shared_ids        bigint[]
--
-- Returns `position` of each. A row with a `batch_id` counts only if has_failed_member is true of that batch.
-- Index   job_dependencies_pkey, jobs_active_pkey, jobs_active_batch
WITH RECURSIVE needed (position, id) AS (
    SELECT holder.position, parent.id
    FROM @few(ARRAY(SELECT generate_subscripts(%(ids)s::bigint[], 1))) AS holder (position)
    CROSS JOIN LATERAL @few(@needed_parents((%(ids)s::bigint[])[holder.position])) AS parent (id)
    WHERE (holder.position, parent.id) NOT IN (
        SELECT shared.position, shared.id
        FROM unnest(%(shared_positions)s::bigint[], %(shared_ids)s::bigint[]) AS shared (position, id)
    )
    UNION
    SELECT needed.position, parent.id
    FROM needed
    CROSS JOIN LATERAL @few(@needed_by(needed.id)) AS parent (id)
)
SELECT DISTINCT needed.position,
    CASE WHEN @is_batch(needed.id) THEN needed.id END AS batch_id
FROM needed
WHERE @is_batch(needed.id) OR @cannot_succeed(needed.id)


-- keys/has_failed_member: read whether a member of a batch has failed.
--
-- batch_id  bigint
-- since     timestamptz  from read_members_since
--
-- Returns one boolean.
-- Index   jobs_completed_batch, in the partitions since then
SELECT @has_failed_member(%(batch_id)s::bigint, @given_since()) AS has_failed


-- keys/mark_forfeited: keep a job whose key an enqueue has taken from running, even if its parents succeed after all.
--
-- id  bigint  locked by the caller
--
-- resolve_dependents reads the mark, because a producer may not end jobs.
--
-- Returns nothing.
-- Index   jobs_active_pkey
@forfeit(%(id)s::bigint)
