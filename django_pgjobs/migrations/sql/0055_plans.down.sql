-- 0055_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

DROP FUNCTION pgjobs_plan_find_maintenance_work_edddc100;

DROP FUNCTION pgjobs_plan_complete_jobs_a358e09c;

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
