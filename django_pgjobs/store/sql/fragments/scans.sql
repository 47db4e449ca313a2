-- Reads that take a bounded time, however large the table is.

-- has_id(job, id): joins a job by a primary key lookup. A plain `=` allows a merge join, and so a walk of the whole index,
-- which the planner prefers while the table is nearly empty. A worker would keep that plan as the table fills.
@job.id = ANY (ARRAY[@id])

-- unindexed(condition): a filter on rows that another condition looks up. It keeps the planner from scanning a range of
-- an index instead, which looks as cheap while the table is nearly empty.
(@condition) IS TRUE

-- has_status(job, wanted): whether a job that is looked up by id has a status. The cast keeps the planner from walking
-- a partial index instead.
@job.status::text = @wanted

-- next_value(table, column, after): one step of a loose index scan: the lowest value of a column above another.
(SELECT @table.@column FROM @table WHERE @table.@column > @after ORDER BY @table.@column LIMIT 1)

-- next_value_if(table, column, after, condition): the same, among the rows that meet a condition.
(SELECT @table.@column FROM @table WHERE @table.@column > @after AND @condition ORDER BY @table.@column LIMIT 1)

-- count_up_to(most, table, condition): one row with the `count` of the rows that meet a condition.
(SELECT count(*)::integer AS count FROM (SELECT FROM @table WHERE @condition LIMIT @most) AS first)

-- is_of_tenants(row): whether a row belongs to one of `tenants`, or that is null.
(%(tenants)s::bigint[] IS NULL OR @row.tenant_id = ANY (%(tenants)s::bigint[]))

-- is_customers_fault(job): whether a job is a customer's webhook, and its latest failure, if any, wasn't the site's.
-- With `?`, the planner expects few rows to match. With IS NOT NULL it would expect nearly all, and choose scans.
((@job.meta -> 'data' ? 'pgjobs_for_customer' AND NOT @job.meta ? 'own_error') IS TRUE)

-- is_offboarded(job): whether the tenant of a finished job was offboarded after its end.
(@job.meta -> 'offboarded' IS NOT NULL)

-- is_customers_matter(job): whether a report leaves a job out because its failure is a customer's fault.
-- A report that is limited to `tenants` includes such jobs.
(%(tenants)s::bigint[] IS NULL AND @is_customers_fault(@job))

-- latest_errors(fingerprint): the clauses that read the attempts with an error that match a filter, newest first.
FROM job_attempts
WHERE job_attempts.fingerprint = @fingerprint
    AND job_attempts.finished_at > %(since)s::timestamptz
    AND (%(stored_names)s::text[] IS NULL OR job_attempts.job_name = ANY (%(stored_names)s::text[]))
    AND @is_of_tenants(job_attempts)
ORDER BY job_attempts.finished_at DESC

-- next_unsuccessful(status, condition): the next page of jobs that ended with a status, if a filter asks for that one.
(
    SELECT jobs_completed.id, jobs_completed.job_name, jobs_completed.queue_name,
        jobs_completed.tenant_id, jobs_completed.batch_id, jobs_completed.fingerprint,
        jobs_completed.error_class, jobs_completed.meta
    FROM jobs_completed
    WHERE %(status)s::text = @status
        AND jobs_completed.status = @status
        AND @condition
        AND jobs_completed.id > %(after_id)s::bigint
        AND jobs_completed.id <= %(until_id)s::bigint
        AND jobs_completed.completed_at >= coalesce(%(since)s::timestamptz, '-infinity')
        AND jobs_completed.completed_at < coalesce(%(until)s::timestamptz, 'infinity')
    ORDER BY jobs_completed.id
    LIMIT %(limit)s::integer
)

-- oldest_and_next_jobs(): `walked` of the oldest unfinished jobs, and as many of those that are due next.
(SELECT id, job_name, queue_name, started_at, claims FROM jobs_active ORDER BY id LIMIT %(walked)s::integer)
UNION
(
    SELECT id, job_name, queue_name, started_at, claims
    FROM jobs_active
    WHERE status IN ('scheduled', 'failed', 'retryable')
    ORDER BY scheduled_at
    LIMIT %(walked)s::integer
)

-- few(array): the elements of an array, as rows. It makes the planner expect one row, so that a large array doesn't
-- start the JIT compiler.
(SELECT unnest((SELECT @array)) LIMIT (SELECT NULL::bigint))
