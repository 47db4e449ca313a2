-- Cancellations that skip on_failure hooks. Their marks are rows of job_keys, which pgjobs_after_end reads, so they
-- also hold when another process, or an earlier release, ends a running job or cancels a dependent.

-- skip_mark_name(id): the job_name of the marks of a job, or of a batch with marked members.
('pgjobs: no hook ' || @id)

-- skip_marks(job, now): the rows that mark a job and its batch. Their keys are random, so that no insert waits for another.
SELECT DISTINCT ON (marked.id) 0, @skip_mark_name(marked.id), @job.generation || ' ' || gen_random_uuid(), @job.id,
    @now, @now + interval '30 days'
FROM unnest(ARRAY[@job.id, @job.batch_id]) AS marked (id)
WHERE marked.id IS NOT NULL

-- marked_generation(mark): the generation of the job when it was marked.
split_part(@mark.idempotency_key, ' ', 1)::integer

-- has_skip_mark(id): whether a job or batch has a mark. A redrive of the marked job voids it.
((
    SELECT true
    FROM job_keys AS mark
    WHERE mark.tenant_id = 0
        AND mark.job_name = @skip_mark_name(@id)
        -- CASE guards the cast, because other kinds of rows have other keys.
        AND CASE WHEN mark.job_name = @skip_mark_name(@id) THEN coalesce(
            (SELECT again.generation FROM jobs_active AS again WHERE again.id = mark.job_id),
            (
                SELECT again.generation
                FROM jobs_completed AS again
                WHERE again.id = mark.job_id AND again.completed_at >= mark.taken_at
                LIMIT 1
            ),
            0
        ) <= @marked_generation(mark) END
    LIMIT 1
) IS NOT NULL)

-- has_skipping_request(job): whether the request that cancelled a child skips hooks: see SKIPS_HOOKS in store/steps/children.py.
EXISTS (
    SELECT FROM @requests_of(@job.cause_id) AS request
    WHERE starts_with(request.token, 'no-hooks:')
        AND request.tenant IN ('', @job.tenant_id::text)
        AND (@job.meta -> 'overruled' ? request.token) IS NOT TRUE
)
