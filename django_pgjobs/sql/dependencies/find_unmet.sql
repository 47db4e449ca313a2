-- find_unmet: find the jobs that were cancelled because of their parents, and would be again if redriven.
--
-- ids  bigint[]
--
-- All their parents have finished, and not as required. This is the judgment of resolve_dependents.
--
-- Returns `id` of each, and `failed_id`: a parent, or a member of a parent batch, that had to succeed and
-- did not. It is null if that member has left the history, or if the job needed a failure.
-- Index   jobs_active_pkey, jobs_completed_pkey in every partition
WITH cancelled AS MATERIALIZED (
    SELECT wanted.id
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    WHERE (
        SELECT jobs_completed.error_class FROM jobs_completed WHERE jobs_completed.id = wanted.id LIMIT 1
    ) = 'django_pgjobs.exceptions.DependencyNotMet'
),
edges AS MATERIALIZED (
    SELECT edge.job_id,
        edge.parent_id,
        edge.is_batch,
        edge.wants,
        edge.status > 'completed' AS has_failed
    FROM job_dependencies AS edge
    WHERE edge.job_id = ANY (ARRAY(SELECT cancelled.id FROM cancelled))
),
parents AS MATERIALIZED (
    SELECT named.id,
        named.id AS failed_id,
        (SELECT jobs_active.id FROM jobs_active WHERE jobs_active.id = named.id) IS NULL AS has_finished,
        coalesce(
            (SELECT jobs_completed.status FROM jobs_completed WHERE jobs_completed.id = named.id LIMIT 1),
            'dead'
        ) > 'completed' AS has_failed
    FROM (SELECT DISTINCT edges.parent_id AS id FROM edges WHERE NOT edges.is_batch) AS named
    UNION ALL
    SELECT named.id,
        failed.id,
        (SELECT member.id FROM jobs_active AS member WHERE member.batch_id = named.id ORDER BY member.id LIMIT 1) IS NULL,
        failed.id IS NOT NULL
            OR EXISTS (SELECT FROM job_batches WHERE job_batches.id = named.id AND job_batches.purged > 0)
            OR EXISTS (SELECT FROM pgjobs_batch_outcomes AS kept WHERE kept.batch_id = named.id AND kept.status > 'completed')
    FROM (SELECT DISTINCT edges.parent_id AS id FROM edges WHERE edges.is_batch) AS named
    LEFT JOIN LATERAL (
        SELECT jobs_completed.id
        FROM jobs_completed
        WHERE jobs_completed.batch_id = named.id
            AND jobs_completed.status > 'completed'
        LIMIT 1
    ) AS failed ON true
)
SELECT edges.job_id AS id,
    min(parents.failed_id) FILTER (WHERE edges.wants = 'success' AND outcome.has_failed) AS failed_id
FROM edges
JOIN parents ON parents.id = edges.parent_id
CROSS JOIN LATERAL (VALUES (coalesce(edges.has_failed, parents.has_failed))) AS outcome (has_failed)
GROUP BY edges.job_id
HAVING bool_and(parents.has_finished)
    AND (
        bool_or(edges.wants = 'success' AND outcome.has_failed)
        OR NOT bool_or(outcome.has_failed) FILTER (WHERE edges.wants = 'failure')
    )
