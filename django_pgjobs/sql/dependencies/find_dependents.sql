-- find_dependents: find the jobs that were cancelled, directly or transitively, because the given jobs failed.
--
-- ids      bigint[]  jobs that have just been redriven
-- without  bigint[]  dependents that cannot come back, so the search does not pass through them
-- limit    int       at least 1
--
-- Returns `id` of each. Jobs that were cancelled manually or were not needed are not included.
-- Index   job_dependencies_parent, jobs_active_pkey, jobs_completed_pkey in every partition
WITH RECURSIVE dependents AS (
    SELECT given.id
    FROM unnest(%(ids)s::bigint[]) AS given (id)
    UNION
    SELECT job_dependencies.job_id
    FROM dependents
    CROSS JOIN LATERAL unnest(
        ARRAY[
            dependents.id,
            coalesce(
                (SELECT jobs_active.batch_id FROM jobs_active WHERE jobs_active.id = dependents.id),
                (SELECT jobs_completed.batch_id FROM jobs_completed WHERE jobs_completed.id = dependents.id LIMIT 1)
            )
        ]
    ) AS parent (id)
    JOIN job_dependencies ON job_dependencies.parent_id = parent.id
    WHERE (
            SELECT @is_cancelled_by_parents(jobs_completed) AND NOT @is_unneeded(jobs_completed)
            FROM jobs_completed
            WHERE jobs_completed.id = job_dependencies.job_id
            LIMIT 1
        )
        AND job_dependencies.job_id <> ALL (%(without)s::bigint[])
)
SELECT dependents.id
FROM dependents
WHERE dependents.id <> ALL (%(ids)s::bigint[])
LIMIT %(limit)s::integer
