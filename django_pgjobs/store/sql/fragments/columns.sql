-- Lists of columns that belong together.

-- breaker_options(breaker): the options that a circuit breaker is declared with.
@breaker.failure_ratio, @breaker.minimum, @breaker.period, @breaker.cooldown, @breaker.probes

-- hook_options(hook): what job_hooks stores for a job name.
@hook.hook_name, @hook.arguments, @hook.queue_name, @hook.priority, @hook.max_attempts, @hook.version

-- statistic_key(row): what a row of job_statistics counts.
@row.kind, @row.queue_name, @row.job_name, @row.bound

-- key_columns(): the columns of job_keys.
tenant_id, job_name, idempotency_key, job_id, taken_at, expires_at

-- key_lock_order(row): the order in which every statement writes unique keys, so that two of them cannot deadlock.
@row.tenant_id, @row.job_name COLLATE "C", @row.idempotency_key COLLATE "C"

-- outcome_columns(job): where a row of jobs_completed is, and what its batch and its dependents keep of it.
@job.id, @job.completed_at, @job.tenant_id, @job.batch_id, @job.job_name, @job.status, @job.fingerprint, @job.result

-- tenants_of(job): an aggregate of the distinct tenant ids, without the 0 of jobs that have no tenant.
coalesce(array_agg(DISTINCT @job.tenant_id) FILTER (WHERE @job.tenant_id <> 0), '{}')
