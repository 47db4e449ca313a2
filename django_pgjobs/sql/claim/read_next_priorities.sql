-- read_next_priorities: find the priority of the next job in each of these queues.
--
-- queues  text[]  the queues to compare
-- walked  int     the maximum number of tenants to scan in each
--
-- Returns `queue_name` and the highest `priority` among its tenants' next jobs, unless the queue is empty or paused.
-- Index   jobs_active_claim, the primary key
SELECT asked.queue_name, max(job.priority) AS priority
FROM unnest(%(queues)s::text[]) AS asked (queue_name)
-- The array keeps the estimated cost low enough that the plan isn't compiled.
CROSS JOIN LATERAL unnest(ARRAY(
    SELECT job_id FROM tenants_with_jobs(asked.queue_name, -1, %(walked)s::integer)
)) AS front (job_id)
-- The limit keeps the planner from choosing a join that scans the table.
CROSS JOIN LATERAL (
    SELECT priority
    FROM jobs_active
    WHERE id = front.job_id
    LIMIT 1
) AS job
GROUP BY asked.queue_name
