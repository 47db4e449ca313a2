-- 0053_plans: the functions that have changed.
--
-- Locks: no table.

CREATE FUNCTION pgjobs_waits_for_group(waiter_id bigint, group_gate text) RETURNS boolean
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN EXISTS (
        WITH RECURSIVE awaited (id) AS (
            SELECT waiter_id
            UNION
            SELECT next.id
            FROM awaited
            LEFT JOIN LATERAL (
                SELECT job.id, job.status, job.claims, job.held_by, ('group ' || job.tenant_id || '/' || job.group_key) AS gate
                FROM jobs_active AS job
                WHERE job.id = awaited.id
                LIMIT 1
            ) AS job ON true
            CROSS JOIN LATERAL (
                SELECT wait.awaited_id FROM pgjobs_steps AS wait WHERE (wait.job_id = job.id AND job.status::text = 'retryable' AND wait.claim = job.claims AND wait.finished_at IS NULL)
                UNION ALL
                SELECT split_part(job.held_by, ' ', 2)::bigint WHERE coalesce(starts_with(job.held_by, 'job ') OR starts_with(job.held_by, 'batch '), false)
                UNION ALL
                (SELECT job_id FROM job_places WHERE gate = job.gate AND ((SELECT probed.id FROM jobs_active AS probed WHERE probed.id = job_id) IS NOT NULL) ORDER BY place LIMIT 1)
                UNION ALL
                (SELECT member.id FROM jobs_active AS member WHERE member.batch_id = awaited.id ORDER BY member.id LIMIT 1000)
                UNION ALL
                SELECT jsonb_array_elements_text((SELECT batch.outsiders FROM job_batches AS batch WHERE batch.id = awaited.id))::bigint
            ) AS next (id)
        )
        SELECT
        FROM (SELECT awaited.id FROM awaited LIMIT 1000) AS found
        WHERE (SELECT ('group ' || job.tenant_id || '/' || job.group_key) FROM jobs_active AS job WHERE job.id = found.id) = group_gate
    );
END
$$;

CREATE OR REPLACE FUNCTION pgjobs_next_of_group(group_gate text) RETURNS TABLE (job_id bigint, place bigint)
LANGUAGE sql STABLE AS $$
    SELECT job_places.job_id, job_places.place
    FROM job_places
    WHERE job_places.gate = group_gate
        AND (
            SELECT (status <> 'scheduled' OR scheduled_at <= statement_timestamp())
                AND CASE
                    WHEN NOT coalesce(starts_with(held_by, 'job ') OR starts_with(held_by, 'batch '), false) THEN true
                    WHEN (
                        split_part(jobs_active.held_by, ' ', 2)::bigint > jobs_active.id
                        AND EXISTS (
                            SELECT FROM (
                                SELECT own.parent_id, hook.job_id AS hook_id
                                FROM job_dependencies AS own
                                JOIN job_dependencies AS hook ON hook.parent_id = own.parent_id AND hook.job_id > own.job_id
                                WHERE own.job_id = jobs_active.id
                                    AND own.status IS NULL
                                    AND (NOT hook.is_batch AND hook.status IS NOT NULL)
                            ) AS found
                            WHERE found.hook_id = split_part(jobs_active.held_by, ' ', 2)::bigint
                        )
                    ) THEN NOT pgjobs_waits_for_group(split_part(held_by, ' ', 2)::bigint, group_gate)
                    ELSE false
                END
            FROM jobs_active
            WHERE id = job_places.job_id
        )
    ORDER BY job_places.place
    LIMIT 1
$$;
