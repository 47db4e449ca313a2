-- Which children of workflows are to be cancelled. docs/internals/gates.md explains these rows of job_keys.

-- request_name(workflow): the job_name of the requests to cancel a workflow's children.
('pgjobs: children of ' || @workflow)

-- need_prefix(): the start of every need_name.
'pgjobs: needed '

-- need_name(child, workflow): the job_name of the records that another enqueue has returned a workflow's child.
(@need_prefix() || @child || '/' || @workflow)

-- forward_name(): the job_name of the requests that have yet to be copied to the other shards.
'pgjobs: forward'

-- sweep_name(): the job_name of the reminders to look for late children.
'pgjobs: sweep'

-- is_sweep_due(row): whether a row of job_keys is such a reminder, and its time has come.
(@row.tenant_id = 0 AND @row.job_name = @sweep_name() AND @row.taken_at <= statement_timestamp())

-- requests_of(workflow): the `token` of each request for a workflow, and the `tenant` that it is limited to, or ''.
(
    SELECT split_part(kept.idempotency_key, ' ', 1) AS token, split_part(kept.idempotency_key, ' ', 2) AS tenant
    FROM job_keys AS kept
    WHERE kept.tenant_id = 0 AND kept.job_name = @request_name(@workflow)
)

-- cancelling_workflows(meta, tenant): the `id` of each workflow with a request that applies to a job with this meta.
(
    SELECT workflow.id
    FROM @few(ARRAY(SELECT jsonb_array_elements_text(@meta -> 'workflows'))) AS workflow (id)
    WHERE (
        SELECT true
        FROM @requests_of(workflow.id) AS request
        WHERE request.tenant IN ('', @tenant::text) AND (@meta -> 'overruled' ? request.token) IS NOT TRUE
        LIMIT 1
    )
)

-- cancelled_with(job): the id of a workflow whose request cancels a job, or null.
-- The job is spared if another enqueue has returned it, or one of its ancestors, as a duplicate. That doesn't apply if
-- a request cancels that enqueue's own workflow too.
(
    SELECT cause.id::bigint
    FROM @cancelling_workflows(@job.meta, @job.tenant_id) AS cause
    WHERE NOT EXISTS (
        SELECT FROM job_keys AS need
        WHERE need.tenant_id = @job.tenant_id
            AND need.job_name = ANY (ARRAY(
                SELECT @need_name(line.id, cause.id)
                FROM jsonb_array_elements_text(coalesce(@job.meta -> 'ancestors', '[]') || to_jsonb(@job.id)) AS line (id)
            ))
            -- CASE guards the cast, because the keys of other kinds of rows aren't JSON.
            AND CASE WHEN starts_with(need.job_name, @need_prefix()) THEN NOT EXISTS
                @cancelling_workflows(split_part(need.idempotency_key, '#', 1)::jsonb, need.tenant_id)
            END
    )
    LIMIT 1
)

-- overruling(job, meta): the meta for a redriven job. It lists the existing requests under `overruled`, so that they
-- apply neither to the job nor to its new children.
coalesce((
    SELECT coalesce(@meta, '{}') || jsonb_build_object('overruled', jsonb_agg(DISTINCT request.token))
    FROM @few(ARRAY(SELECT jsonb_array_elements_text(@job.meta -> 'workflows')) || @job.id::text) AS workflow (id)
    CROSS JOIN LATERAL (SELECT one.token FROM @requests_of(workflow.id) AS one OFFSET 0) AS request
    HAVING count(*) > 0
), @meta)
