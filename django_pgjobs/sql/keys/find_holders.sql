-- find_holders: find the jobs that enqueues with some keys would return.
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
            (SELECT holder.id FROM @indexed_holder(wanted.tenant_id, wanted.job_name, wanted.key) AS holder),
            @finished_holder(wanted.tenant_id, wanted.job_name, wanted.key, '-infinity')
        )
        ELSE @unfinished_holder(wanted.tenant_id, wanted.job_name, wanted.key)
    END AS id
FROM unnest(%(tenant_ids)s::bigint[], %(job_names)s::text[], %(idempotency_keys)s::text[], %(are_throttled)s::boolean[])
    WITH ORDINALITY AS wanted (tenant_id, job_name, key, is_throttled, position)
