-- read_awaited: read the outcome of the job, or of the members of the batch, that a job waits for.
--
-- awaited_id  bigint
-- kind        text    job or batch
-- max_bytes   bigint
--
-- A batch includes the existing jobs that held the keys of its members, and the outcomes saved for deleted members.
--
-- Returns one row. `is_known`: the job or batch exists. `has_lost_results`: one was erased, or deleted without being
-- saved. `size`: of the outcomes. `outcomes`: a JSON array of [id, name, status, result, error]; null if unfinished or
-- too large. They are measured one by one, because building the array takes several times their size in memory.
-- `successor_id`: the job that has superseded the awaited job. If that is unknown, its result counts as lost.
-- Index   jobs_active_pkey, jobs_active_batch, jobs_completed_pkey; jobs_completed_batch in every partition
WITH @awaited_jobs(%(kind)s::text, %(awaited_id)s::bigint),
finished AS MATERIALIZED (
    SELECT job.id, job.job_name, job.status, job.result, job.payload, @end_columns(job)
    FROM @finished_rows(ARRAY(SELECT singles.id FROM singles)) AS job
),
superseded AS MATERIALIZED (
    SELECT @cause_id(job) AS successor_id
    FROM finished AS job
    WHERE %(kind)s::text = 'job' AND @was_superseded(job)
),
found AS MATERIALIZED (
    SELECT @reported_columns(job), %(kind)s::text = 'job' OR NOT @is_unneeded(job) AS is_reported
    FROM finished AS job
    UNION ALL
    @member_outcomes((SELECT batch.id FROM batch))
),
ended AS MATERIALIZED (
    SELECT DISTINCT ON (found.id) found.id, found.job_name, found.status, found.result, found.error_message, found.is_lost
    FROM found
    WHERE found.is_reported
        AND NOT EXISTS (SELECT FROM unfinished)
),
measured AS MATERIALIZED (
    SELECT coalesce(sum(octet_length(concat(ended.id, ended.job_name, ended.status, ended.result, ended.error_message))), 0) AS size
    FROM ended
)
SELECT EXISTS (SELECT FROM batch) OR EXISTS (SELECT FROM unfinished) OR EXISTS (SELECT FROM ended) AS is_known,
    EXISTS (SELECT FROM ended WHERE ended.is_lost)
        OR EXISTS (SELECT FROM superseded WHERE superseded.successor_id IS NULL)
        OR EXISTS (TABLE singles EXCEPT SELECT found.id FROM found EXCEPT SELECT unfinished.id FROM unfinished) AS has_lost_results,
    measured.size,
    CASE WHEN measured.size <= %(max_bytes)s::bigint AND NOT EXISTS (SELECT FROM unfinished) THEN (
        SELECT coalesce(
            jsonb_agg(
                jsonb_build_array(ended.id, ended.job_name, ended.status, ended.result, ended.error_message)
                ORDER BY ended.id
            ),
            '[]'
        )::text
        FROM ended
    ) END AS outcomes,
    (SELECT max(superseded.successor_id) FROM superseded) AS successor_id
FROM measured
