-- list_cancelled_dependents: group the jobs that were cancelled because a parent, or a member of a batch, is dead.
--
-- since  timestamptz  only jobs that finished after this time
-- most   int          read only this many of the latest cancelled jobs, and of the latest dead ones
--
-- Returns one row per job name and error of the dead job; see CancelledDependents for the columns.
-- Index   jobs_completed_unsuccessful, in every partition
WITH edges AS MATERIALIZED (
    SELECT cancelled.id, cancelled.job_name, edge.parent_id
    FROM (
        SELECT jobs_completed.id, jobs_completed.job_name, jobs_completed.error_class
        FROM jobs_completed
        WHERE jobs_completed.status = 'cancelled'
            AND jobs_completed.completed_at > %(since)s::timestamptz
        ORDER BY jobs_completed.id DESC
        LIMIT %(most)s::integer
    ) AS cancelled
    CROSS JOIN LATERAL (
        SELECT job_dependencies.parent_id
        FROM job_dependencies
        WHERE job_dependencies.job_id = cancelled.id
            AND job_dependencies.wants = 'success'
        LIMIT 20
    ) AS edge
    WHERE @is_cancelled_by_parents(cancelled)
),
-- Jobs and batches take their ids from one sequence, so a parent's id matches only one of them.
dead AS MATERIALIZED (
    SELECT job.id, job.batch_id, job.job_name, job.fingerprint
    FROM (
        SELECT jobs_completed.id, jobs_completed.batch_id, jobs_completed.job_name, jobs_completed.fingerprint
        FROM jobs_completed
        WHERE jobs_completed.status = 'dead'
            AND jobs_completed.completed_at > %(since)s::timestamptz
            AND EXISTS (SELECT FROM edges)
        ORDER BY jobs_completed.id DESC
        LIMIT %(most)s::integer
    ) AS job
)
SELECT edges.job_name,
    count(DISTINCT edges.id)::integer AS jobs,
    min(edges.id) AS job_id,
    dead.job_name AS dead_name,
    dead.fingerprint
FROM dead
CROSS JOIN LATERAL (VALUES (dead.id), (dead.batch_id)) AS parent (id)
JOIN edges ON edges.parent_id = parent.id
GROUP BY edges.job_name, dead.job_name, dead.fingerprint
ORDER BY edges.job_name
