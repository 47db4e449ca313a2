-- Deleting rows that are no longer needed. A batch has up to `limit` rows, and leaves locked ones for the next.

-- prune(table, condition): delete a batch of the rows that meet a condition.
WITH gone AS MATERIALIZED (
    SELECT @table.ctid
    FROM @table
    WHERE @condition
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM @table
WHERE @table.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))

-- prune_before(table, column, time): delete a batch of the rows from before a time, oldest first, to use its index.
@prune(@table, @table.@column < @time ORDER BY @table.@column)

-- delete_for_jobs(table, ids): delete the rows that belong to the jobs in an array.
DELETE FROM @table WHERE @table.job_id = ANY (@ids)

-- delete_key_periods(jobs): delete the unique_for keys, which may contain arguments, that some jobs still hold.
-- `jobs` has `id`, `tenant_id`, `job_name` and `key`. A locked key is being taken by another job.
DELETE FROM job_keys
WHERE job_keys.ctid = ANY (ARRAY(
    SELECT period.ctid
    FROM @jobs
    CROSS JOIN LATERAL (
        SELECT kept.ctid
        FROM job_keys AS kept
        WHERE kept.tenant_id = @jobs.tenant_id
            AND kept.job_name = @jobs.job_name
            AND kept.idempotency_key = @jobs.key
            AND kept.job_id = @jobs.id
        FOR UPDATE SKIP LOCKED
    ) AS period
    WHERE @jobs.key IS NOT NULL
))

-- is_in_partition(job): whether a row of jobs_completed is in the partition from `starts_at` to `ends_at`.
@job.completed_at >= coalesce(%(starts_at)s::timestamptz, '-infinity') AND @job.completed_at < %(ends_at)s::timestamptz

-- lock_old_history(column, value, condition): lock a batch of the jobs that are past `retention` and have no unfinished dependent.
SELECT job.id
FROM jobs_completed AS job
-- Written as an index range: without statistics an equality looks selective, and the planner would sort.
WHERE (job.@column, job.id) >= (@value, 0)
    AND job.@column <= @value
    AND @condition
    -- A subquery for the same reason. Newer partitions are pruned at execution time.
    AND job.completed_at < (SELECT statement_timestamp() - %(retention)s::interval)
    AND NOT EXISTS (
        SELECT
        FROM job_dependencies AS edge
        WHERE edge.parent_id IN (job.id, job.batch_id)
            AND (SELECT jobs_active.id FROM jobs_active WHERE jobs_active.id = edge.job_id) IS NOT NULL
        OFFSET 0
    )
ORDER BY job.@column, job.id
LIMIT %(limit)s::integer
FOR UPDATE SKIP LOCKED

-- latest_ends(name, most): the status and times of a job name's latest jobs that finished after `since`.
-- It includes the successes that a shorter retention has deleted early, so that the result doesn't depend on retention.
(
    (
        SELECT past.id, past.status, past.started_at, past.locked_at, past.completed_at
        FROM jobs_completed AS past
        WHERE past.job_name = @name
            AND past.completed_at > @given_since()
        ORDER BY past.id DESC
        LIMIT @most
    )
    UNION ALL
    SELECT deleted.job_id, 'completed', deleted.started_at, deleted.locked_at, deleted.completed_at
    FROM pgjobs_run_times AS deleted
    WHERE deleted.job_name = @name
        AND deleted.completed_at > @given_since()
    ORDER BY id DESC
    LIMIT @most
)

-- mentions(value): whether a value matches the `text` to erase. See operations/privacy/texts.py.
(@value ~* %(text)s::text)

-- json_mentions(value): the same for the values and keys in jsonb. The first condition only saves time.
-- That condition can't rule out a value with a backslash, chr(92), because the cast to text escapes the value again.
(
    (@value::text ~* %(text)s::text OR strpos(@value::text, chr(92)) > 0)
    AND EXISTS (
        SELECT
        FROM jsonb_path_query(@value, 'strict $.**') AS part (item)
        LEFT JOIN jsonb_object_keys(CASE WHEN jsonb_typeof(part.item) = 'object' THEN part.item END) AS field (name) ON true
        WHERE CASE
            WHEN jsonb_typeof(part.item) IN ('string', 'number') THEN part.item #>> '{}' ~* %(text)s::text
            WHEN field.name ~ @FIELD_NAME THEN field.name ~ ('^' || %(text)s::text || '$')
            ELSE field.name ~* %(text)s::text
        END
    )
)
