-- The job whose turn it is in a group: the one that has started, or else the first in commit order.
--
-- It passes over a job that is not due, or that waits for other jobs. A successor that waits for its
-- predecessor's on_failure hook keeps its position, because the user has declared no parent for it. The exception
-- is a hook that itself waits for a job of the group, which would then never get its turn.
-- The planner inlines this function.
CREATE FUNCTION pgjobs_next_of_group(group_gate text) RETURNS TABLE (job_id bigint, place bigint)
LANGUAGE sql STABLE AS $$
    SELECT job_places.job_id, job_places.place
    FROM job_places
    WHERE job_places.gate = group_gate
        AND (
            SELECT (status <> 'scheduled' OR scheduled_at <= statement_timestamp())
                AND CASE
                    WHEN NOT @is_parent_gate(held_by) THEN true
                    WHEN @waits_for_hook(jobs_active) THEN NOT pgjobs_waits_for_group(@parent_of_gate(held_by), group_gate)
                    ELSE false
                END
            FROM jobs_active
            WHERE id = job_places.job_id
        )
    ORDER BY job_places.place
    LIMIT 1
$$;
