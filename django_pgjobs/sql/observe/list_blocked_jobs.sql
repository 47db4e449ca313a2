-- list_blocked_jobs: group the blocked jobs that are due by gate and queue, and compare their wait with the target.
--
-- gates_each  int       visit this many gates of each limit and breaker, and of each other kind of gate
-- most        int       read about this many jobs in all, and at least five at each gate
-- target      interval  the target of a queue that sets none
-- tenants     bigint[]  only these tenants; null for all
--
-- Returns one row per gate and queue, the longest wait first; see BlockedJobs for the columns.
-- Index   jobs_active_lines, jobs_active_held_by, jobs_active_pkey

-- Loose index scan. After enough gates of one family it jumps to the next, so that a million groups hide no limit.
WITH RECURSIVE walk AS (
    SELECT ''::text COLLATE "C" AS gate,
        ''::text COLLATE "C" AS family_end,
        0 AS step
    UNION ALL
    SELECT next.held_by,
        next.family_end,
        CASE WHEN next.family_end = walk.family_end THEN walk.step + 1 ELSE 1 END
    FROM walk
    CROSS JOIN LATERAL (
        SELECT jobs_active.held_by,
            CASE
                WHEN @gate_prefix(jobs_active.held_by) NOT IN (@LIMIT_GATE, @BREAKER_GATE) THEN @end_of_gates(@gate_prefix(jobs_active.held_by))
                WHEN strpos(jobs_active.held_by, '/') > 0 THEN split_part(jobs_active.held_by, '/', 1) || '0'
                ELSE jobs_active.held_by
            END AS family_end
        FROM jobs_active
        WHERE jobs_active.held_by > CASE WHEN walk.step < %(gates_each)s::integer THEN walk.gate ELSE walk.family_end END
        ORDER BY jobs_active.held_by, jobs_active.tenant_id
        LIMIT 1
    ) AS next
),
gates AS MATERIALIZED (
    SELECT walk.gate FROM walk WHERE walk.step > 0
    UNION
    -- Stuck jobs become the oldest in the table, which reveals gates that the walk has jumped over.
    SELECT oldest.held_by
    FROM (
        SELECT jobs_active.held_by
        FROM jobs_active
        WHERE EXISTS (SELECT FROM walk WHERE walk.step >= %(gates_each)s::integer)
        ORDER BY jobs_active.id
        LIMIT %(gates_each)s::integer
    ) AS oldest
    WHERE oldest.held_by IS NOT NULL
),
share AS MATERIALIZED (
    SELECT greatest(5, %(most)s::integer / greatest(1, count(*))) AS jobs
    FROM gates
)
SELECT gates.gate,
    part.queue_name,
    part.jobs,
    part.read >= (SELECT share.jobs FROM share) AS has_more,
    part.tenant_ids,
    part.job_id,
    statement_timestamp() - part.due_at AS age,
    coalesce(queue_config.target, %(target)s::interval) AS target
FROM gates
CROSS JOIN LATERAL (
    SELECT job.queue_name,
        count(*)::integer AS jobs,
        max(job.read) AS read,
        array_agg(DISTINCT job.tenant_id) AS tenant_ids,
        min(job.id) AS job_id,
        min(job.scheduled_at) AS due_at
    FROM (
        SELECT first.id, first.queue_name, first.tenant_id, first.scheduled_at, count(*) OVER () AS read
        FROM (
            -- In this order, the jobs that were enqueued first come first, whatever their tenant and priority.
            SELECT jobs_active.id, jobs_active.queue_name, jobs_active.tenant_id, jobs_active.scheduled_at
            FROM jobs_active
            WHERE jobs_active.held_by = gates.gate
            ORDER BY jobs_active.max_attempts = 1, jobs_active.claims, jobs_active.id
            LIMIT (SELECT share.jobs FROM share)
        ) AS first
    ) AS job
    WHERE job.scheduled_at <= statement_timestamp()
        AND @is_of_tenants(job)
    GROUP BY job.queue_name
) AS part
LEFT JOIN queue_config ON queue_config.queue_name = part.queue_name
ORDER BY part.due_at, gates.gate
