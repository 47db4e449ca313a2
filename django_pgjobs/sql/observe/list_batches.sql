-- list_batches: read the progress of batches, and the jobs that depend on them.
--
-- ids      bigint[]
-- counted  int          count each batch's unfinished and finished members up to this number
-- since    timestamptz  a time before any member can have finished
--
-- Returns one row per batch; see BatchRow for the columns.
-- Index   jobs_active_batch, jobs_completed_batch, job_dependencies_parent
SELECT batch.id,
    batch.name,
    batch.created_at,
    unfinished.count AS unfinished,
    finished.completed,
    finished.dead,
    finished.cancelled + batch.purged AS cancelled,
    finished.unneeded,
    ARRAY(
        SELECT DISTINCT member.job_name
        FROM (
            (
                SELECT jobs_active.job_name
                FROM jobs_active
                WHERE jobs_active.batch_id = batch.id
                ORDER BY jobs_active.batch_id, jobs_active.id
                LIMIT 20
            )
            UNION ALL
            (
                SELECT jobs_completed.job_name
                FROM jobs_completed
                WHERE jobs_completed.batch_id = batch.id
                    AND jobs_completed.completed_at > %(since)s::timestamptz
                LIMIT 20
            )
        ) AS member
        ORDER BY member.job_name
    ) AS job_names,
    finished.last_at,
    (
        SELECT queue_config.queue_name
        FROM (
            SELECT jobs_active.queue_name
            FROM jobs_active
            WHERE jobs_active.batch_id = batch.id
            ORDER BY jobs_active.batch_id, jobs_active.id
            LIMIT 1
        ) AS first
        JOIN queue_config ON queue_config.queue_name = first.queue_name
        WHERE queue_config.paused
    ) AS paused,
    after.ids AS then_ids,
    after.statuses AS then_statuses,
    after.names AS then_names,
    after.wants AS then_wants
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
JOIN job_batches AS batch ON batch.id = wanted.id
CROSS JOIN LATERAL @count_up_to(%(counted)s::integer, jobs_active, jobs_active.batch_id = batch.id) AS unfinished
CROSS JOIN LATERAL (
    SELECT count(*) FILTER (WHERE member.status = 'completed')::integer AS completed,
        count(*) FILTER (WHERE member.status = 'dead')::integer AS dead,
        count(*) FILTER (WHERE member.status = 'cancelled')::integer AS cancelled,
        count(*) FILTER (WHERE member.status = 'cancelled' AND @is_unneeded(member))::integer AS unneeded,
        max(member.completed_at) AS last_at
    FROM (
        SELECT jobs_completed.status, jobs_completed.completed_at,
            @fingerprint_if_cancelled(jobs_completed, %(since)s::timestamptz) AS fingerprint
        FROM jobs_completed
        WHERE jobs_completed.batch_id = batch.id
            AND jobs_completed.completed_at > %(since)s::timestamptz
        LIMIT %(counted)s::integer
    ) AS member
) AS finished
CROSS JOIN LATERAL (
    SELECT coalesce(array_agg(job.job_name ORDER BY job.id), '{}') AS names,
        coalesce(array_agg(job.id ORDER BY job.id), '{}') AS ids,
        coalesce(array_agg(job.status::text ORDER BY job.id), '{}') AS statuses,
        coalesce(array_agg(dependent.wants ORDER BY job.id), '{}') AS wants
    FROM (
        SELECT job_dependencies.job_id, job_dependencies.wants
        FROM job_dependencies
        WHERE job_dependencies.parent_id = batch.id
            AND job_dependencies.is_batch
        LIMIT 10
    ) AS dependent
    CROSS JOIN LATERAL (
        SELECT jobs_active.id, jobs_active.job_name, jobs_active.status
        FROM jobs_active
        WHERE jobs_active.id = dependent.job_id
        UNION ALL
        SELECT jobs_completed.id, jobs_completed.job_name, jobs_completed.status
        FROM jobs_completed
        WHERE jobs_completed.id = dependent.job_id
            AND jobs_completed.completed_at > %(since)s::timestamptz
        LIMIT 1
    ) AS job
) AS after
ORDER BY batch.id DESC
