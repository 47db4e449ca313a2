-- 0052_plans: the functions that have changed.
--
-- Locks: no table.

CREATE OR REPLACE FUNCTION pgjobs_next_of_group(group_gate text) RETURNS TABLE (job_id bigint, place bigint)
LANGUAGE sql STABLE AS $$
    SELECT job_places.job_id, job_places.place
    FROM job_places
    WHERE job_places.gate = group_gate
        AND (
            SELECT (status <> 'scheduled' OR scheduled_at <= statement_timestamp())
                AND CASE WHEN coalesce(starts_with(held_by, 'job ') OR starts_with(held_by, 'batch '), false) THEN (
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
                ) ELSE true END
            FROM jobs_active
            WHERE id = job_places.job_id
        )
    ORDER BY job_places.place
    LIMIT 1
$$;
