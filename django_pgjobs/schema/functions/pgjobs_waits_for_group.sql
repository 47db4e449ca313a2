-- Whether a job waits for an unfinished job of a group, directly or through other jobs, batches and groups.
--
-- It looks at up to 1,000 jobs, so it finds the rest of a larger batch only as the first members finish.
-- As a function, it is planned only if the calling statement has such a job to check.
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
                SELECT job.id, job.status, job.claims, job.held_by, @group_gate(job.tenant_id, job.group_key) AS gate
                FROM jobs_active AS job
                WHERE job.id = awaited.id
                LIMIT 1
            ) AS job ON true
            CROSS JOIN LATERAL (
                -- A job waits for what its workflow is suspended on, for its parent, and for the first job of its group.
                SELECT wait.awaited_id FROM pgjobs_steps AS wait WHERE @is_current_wait(wait, job)
                UNION ALL
                SELECT @parent_of_gate(job.held_by) WHERE @is_parent_gate(job.held_by)
                UNION ALL
                (SELECT job_id FROM job_places WHERE gate = job.gate AND @is_unfinished(job_id) ORDER BY place LIMIT 1)
                UNION ALL
                -- A batch waits for its members and its outsiders.
                (SELECT member.id FROM jobs_active AS member WHERE member.batch_id = awaited.id ORDER BY member.id LIMIT 1000)
                UNION ALL
                SELECT @outsiders_of(awaited.id)::bigint
            ) AS next (id)
        )
        SELECT
        FROM (SELECT awaited.id FROM awaited LIMIT 1000) AS found
        WHERE (SELECT @group_gate(job.tenant_id, job.group_key) FROM jobs_active AS job WHERE job.id = found.id) = group_gate
    );
END
$$;
