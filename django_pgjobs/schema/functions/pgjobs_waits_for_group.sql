-- Whether a job waits for an unfinished job of a group, directly or through other jobs and batches.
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
            CROSS JOIN LATERAL (
                SELECT wait.awaited_id
                FROM jobs_active AS job
                JOIN pgjobs_steps AS wait ON @is_current_wait(wait, job)
                WHERE job.id = awaited.id
                UNION ALL
                SELECT @parent_of_gate(job.held_by)
                FROM jobs_active AS job
                WHERE job.id = awaited.id AND @is_parent_gate(job.held_by)
                UNION ALL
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
