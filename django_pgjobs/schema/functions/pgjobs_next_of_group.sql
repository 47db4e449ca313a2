-- The job whose turn it is in a group: the one that has started, or else the first in commit order.
--
-- It passes over a job that is not due, or that waits for other jobs. The planner inlines it.
CREATE FUNCTION pgjobs_next_of_group(group_gate text) RETURNS TABLE (job_id bigint, place bigint)
LANGUAGE sql STABLE AS $$
    SELECT job_places.job_id, job_places.place
    FROM job_places
    WHERE job_places.gate = group_gate
        AND (
            SELECT (status <> 'scheduled' OR scheduled_at <= statement_timestamp())
                AND coalesce(held_by, '') !~ '^(job|batch) '
            FROM jobs_active
            WHERE id = job_places.job_id
        )
    ORDER BY job_places.place
    LIMIT 1
$$;
