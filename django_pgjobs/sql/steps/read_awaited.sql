-- read_awaited: read the outcome of the job, or of the members of the batch, that a job waits for.
--
-- job_id      bigint  the waiting job
-- awaited_id  bigint
-- kind        text    job or batch
--
-- A batch includes the existing jobs that held the keys of its members, and the outcomes saved for deleted members.
--
-- Returns one row. `is_known`: the job or batch exists. `is_finished`. `is_circular`: it can't finish before the
-- waiting job does, being that job or in its group. `outcomes`: if finished, a JSON array of
-- [id, name, status, result, error].
-- Index   jobs_active_pkey, jobs_active_batch; jobs_completed_pkey and jobs_completed_batch, in every partition
WITH batch AS MATERIALIZED (
    SELECT job_batches.id,
        job_batches.outsiders
    FROM job_batches
    WHERE job_batches.id = %(awaited_id)s::bigint
        AND %(kind)s::text = 'batch'
),
singles AS MATERIALIZED (
    SELECT %(awaited_id)s::bigint AS id WHERE %(kind)s::text = 'job'
    UNION ALL
    SELECT outsider.id::bigint FROM batch CROSS JOIN jsonb_array_elements_text(batch.outsiders) AS outsider (id)
),
unfinished AS MATERIALIZED (
    SELECT job.id, job.tenant_id, job.group_key
    FROM jobs_active AS job
    WHERE job.id = ANY (ARRAY(SELECT singles.id FROM singles))
    UNION ALL
    SELECT job.id, job.tenant_id, job.group_key
    FROM jobs_active AS job
    WHERE job.batch_id = (SELECT batch.id FROM batch)
),
found AS MATERIALIZED (
    SELECT job.id, job.job_name, job.status, job.result, job.error_message
    FROM jobs_completed AS job
    WHERE job.id = ANY (ARRAY(SELECT singles.id FROM singles))
    UNION ALL
    SELECT job.id, job.job_name, job.status, job.result, job.error_message
    FROM jobs_completed AS job
    WHERE job.batch_id = (SELECT batch.id FROM batch)
    UNION ALL
    SELECT kept.job_id, kept.job_name, kept.status, kept.result, NULL
    FROM pgjobs_batch_outcomes AS kept
    WHERE kept.batch_id = (SELECT batch.id FROM batch)
),
ended AS MATERIALIZED (
    SELECT DISTINCT found.id, found.job_name, found.status, found.result, found.error_message
    FROM found
)
SELECT EXISTS (SELECT FROM batch) OR EXISTS (SELECT FROM unfinished) OR EXISTS (SELECT FROM ended) AS is_known,
    NOT EXISTS (SELECT FROM unfinished) AS is_finished,
    EXISTS (
        SELECT FROM unfinished
        JOIN jobs_active AS waiter ON waiter.id = %(job_id)s::bigint
        WHERE unfinished.id = waiter.id
            OR unfinished.tenant_id = waiter.tenant_id AND unfinished.group_key = waiter.group_key
    ) AS is_circular,
    (
        SELECT coalesce(
            jsonb_agg(
                jsonb_build_array(ended.id, ended.job_name, ended.status, ended.result, ended.error_message)
                ORDER BY ended.id
            ),
            '[]'
        )::text
        FROM ended
        WHERE NOT EXISTS (SELECT FROM unfinished)
    ) AS outcomes
