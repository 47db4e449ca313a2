-- 0055_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

DROP FUNCTION pgjobs_plan_find_maintenance_work_41553787;

DROP FUNCTION pgjobs_plan_complete_jobs_7fd06345;

CREATE OR REPLACE FUNCTION pgjobs_after_end(job jobs_completed) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF job.status <> 'completed' THEN
        PERFORM enqueue_hook(
            job.id, job.status, job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta
        );
    END IF;
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT gate FROM pgjobs_gates_of(job.id, job.tenant_id, job.batch_id, job.group_key);
    RETURN job.batch_id;
END
$$;

CREATE OR REPLACE FUNCTION enqueue_hook(
    ended_id         bigint,
    ended_status     job_status,
    ended_name       text,
    tenant           bigint,
    ended_arguments  jsonb,
    ended_version    integer,
    ended_meta       jsonb
)
RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    hook job_hooks;
    hook_id bigint;
BEGIN
    SELECT * INTO hook FROM job_hooks WHERE job_hooks.job_name = ended_name;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    hook_id := pgjobs_enqueue(
        hook.hook_name,
        (
            SELECT coalesce(jsonb_object_agg(given.key, given.value), '{}')
            FROM jsonb_each(ended_arguments) AS given
            WHERE hook.arguments IS NULL OR given.key = ANY (hook.arguments)
        ),
        queue => hook.queue_name,
        priority => hook.priority,
        max_attempts => hook.max_attempts,
        tenant => tenant,
        payload_version => least(ended_version, hook.version)
    );
    IF ended_meta ?| ARRAY['data', 'language', 'tenant_key'] THEN
        UPDATE jobs_active AS job
        SET meta = (
            SELECT jsonb_object_agg(given.key, given.value)
            FROM jsonb_each(ended_meta) AS given
            WHERE given.key IN ('data', 'language', 'tenant_key')
        )
        WHERE job.id = hook_id;
    END IF;
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants, status)
    VALUES (hook_id, ended_id, false, 'failure', ended_status);
    RETURN hook_id;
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
