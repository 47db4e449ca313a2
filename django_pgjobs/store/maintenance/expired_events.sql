-- maintain/list_expired_events: describe the events that expire_retries has just made dead.
--
-- ids  bigint[]
--
-- Returns one row per event; see ExpiredEvent for the columns.
SELECT job.id,
    job.job_name,
    job.queue_name,
    '' AS worker_id,
    job.attempt,
    job.status,
    @is_customers_fault(job) AS is_customers_fault
FROM jobs_completed AS job
WHERE job.id = ANY (%(ids)s::bigint[])
    AND job.status = 'dead'
    AND job.completed_at > statement_timestamp() - interval '1 hour'
