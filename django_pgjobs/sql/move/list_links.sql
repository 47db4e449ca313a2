-- list_links: list the jobs and batches that must be on the same shard as the given ones.
--
-- ids        bigint[]
-- tenant_id  bigint    the tenant that is moving
-- pinned     text[]    queues that are pinned to a shard, regardless of tenant
--
-- A job is linked to its batch and to its parents, in both directions.
--
-- Returns `id`, `other_id` and `must_stay` (the other is a job that does not move with the tenant).
WITH jobs AS NOT MATERIALIZED (
    SELECT job.id, job.batch_id, job.tenant_id, job.queue_name FROM jobs_active AS job
    UNION ALL
    SELECT job.id, job.batch_id, job.tenant_id, job.queue_name FROM jobs_completed AS job
),
links (id, other_id) AS (
    SELECT jobs.id, jobs.batch_id FROM jobs WHERE jobs.id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT jobs.batch_id, jobs.id FROM jobs WHERE jobs.batch_id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT edge.job_id, edge.parent_id FROM job_dependencies AS edge WHERE edge.job_id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT edge.parent_id, edge.job_id FROM job_dependencies AS edge WHERE edge.parent_id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT pair.id, pair.other_id
    FROM job_batches AS batch
    CROSS JOIN jsonb_array_elements_text(batch.outsiders) AS outsider (id)
    CROSS JOIN LATERAL (VALUES (batch.id, outsider.id::bigint), (outsider.id::bigint, batch.id)) AS pair (id, other_id)
    WHERE batch.outsiders <> '[]'
        AND pair.id = ANY (%(ids)s::bigint[])
)
SELECT links.id,
    links.other_id,
    (
        SELECT jobs.tenant_id <> %(tenant_id)s::bigint OR jobs.queue_name = ANY (%(pinned)s::text[])
        FROM jobs
        WHERE jobs.id = links.other_id
        LIMIT 1
    ) IS TRUE AS must_stay
FROM links
WHERE links.other_id <> links.id
