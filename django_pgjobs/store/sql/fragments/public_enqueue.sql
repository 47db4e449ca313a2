-- The parts that pgjobs_enqueue uses with and without a column that its caller's grants may lack.
-- They read the variables of that function.

-- public_columns(): the columns of jobs_active that every caller may insert.
epoch, tenant_id, created_at, scheduled_at, status, max_attempts, priority, priority_worth,
job_name, queue_name, idempotency_key, group_key, payload, payload_version

-- public_values(): the values of public_columns.
(SELECT jobs_epoch.last_value FROM jobs_epoch), tenant, statement_timestamp(), due,
CASE WHEN due > statement_timestamp() THEN 'scheduled' ELSE 'pending' END::job_status,
max_attempts, priority,
coalesce(
    (
        SELECT extract(epoch FROM queue_config.priority_aging) * 1000
        FROM queue_config
        WHERE queue_config.queue_name = queue
    ),
    70368744177664
)::bigint,
job_name, queue, idempotency_key, group_key, arguments, payload_version

-- free_public_key(): take the key from the `job` that holds it. The caller appends the condition
-- under which to do that.
UPDATE jobs_active AS job
SET idempotency_key = NULL,
    meta = coalesce(job.meta, '{}') || jsonb_build_object('expired_key', job.idempotency_key)
WHERE job.tenant_id = tenant
    AND job.job_name = pgjobs_enqueue.job_name
    AND job.idempotency_key = pgjobs_enqueue.idempotency_key
