-- children/request_cancellation: store a request to cancel the children of workflows, including later ones.
--
-- ids      bigint[]  the workflows, which may be on other shards
-- token    text      identifies the request on all shards
-- tenants  bigint[]  whose jobs it applies to; null for all
-- period   interval  how long to keep it
--
-- Returns nothing.
-- Locks   only the new rows. Waits for a transaction that is forwarding the same request.
INSERT INTO job_keys (@key_columns())
SELECT 0, @request_name(workflow.id), concat_ws(' ', %(token)s::text, tenant.id), 0,
    statement_timestamp(), statement_timestamp() + %(period)s::interval
FROM unnest(%(ids)s::bigint[]) AS workflow (id)
CROSS JOIN unnest(coalesce(%(tenants)s::bigint[], '{NULL}')) AS tenant (id)
ON CONFLICT DO NOTHING


-- children/add_forwards: note that the other shards need a request to cancel children.
--
-- ids           bigint[]  the superseded workflows
-- token         text      of the request
-- successor_id  bigint
-- period        interval  how long to keep trying
--
-- Returns nothing.
-- Locks   only the new rows.
INSERT INTO job_keys (@key_columns())
SELECT 0, @forward_name(), workflow.id || ' ' || %(token)s::text, %(successor_id)s::bigint,
    statement_timestamp(), statement_timestamp() + %(period)s::interval
FROM unnest(%(ids)s::bigint[]) AS workflow (id)


-- children/list_forwards: list the requests of add_forwards.
--
-- successor_id  bigint  null for those of any job
-- limit         int
--
-- The newest come first, so that the backlog for a shard that is down doesn't delay the other shards.
--
-- Returns `workflow_id` and `token` of each.
-- Index   job_keys_pkey
SELECT split_part(kept.idempotency_key, ' ', 1)::bigint AS workflow_id, split_part(kept.idempotency_key, ' ', 2) AS token
FROM job_keys AS kept
WHERE kept.tenant_id = 0
    AND kept.job_name = @forward_name()
    AND coalesce(kept.job_id = %(successor_id)s::bigint, true)
ORDER BY kept.taken_at DESC
LIMIT %(limit)s::integer


-- children/delete_forwards: delete the rows of add_forwards whose requests have reached every shard.
--
-- keys   text[]
-- limit  int     their number
--
-- Returns nothing.
-- Locks   job_keys rows, SKIP LOCKED, until commit.
-- Index   job_keys_pkey
@prune(job_keys, job_keys.tenant_id = 0 AND job_keys.job_name = @forward_name() AND job_keys.idempotency_key = ANY (%(keys)s::text[]))


-- children/record_needs: record that enqueues returned existing children of workflows, which cancelled_with then spares.
--
-- ids     bigint[]  the existing jobs; those that are not children of a workflow are ignored
-- metas   jsonb[]   of the same length: what each enqueue would have written
-- period  interval  how long to keep the record, if the job finishes before
--
-- The job's row is left alone, because a running job could not finish while the caller has locked it.
--
-- Returns nothing.
-- Locks   only the new rows, whose keys are random so that no enqueue waits for another.
-- Index   jobs_active_pkey, job_keys_pkey
INSERT INTO job_keys (@key_columns())
SELECT need.tenant_id, need.name, need.origin || gen_random_uuid(), need.id,
    statement_timestamp(), statement_timestamp() + %(period)s::interval
FROM (
    SELECT DISTINCT given.id, job.tenant_id, @need_name(given.id, jsonb_array_elements_text(job.meta -> 'workflows')) AS name,
        jsonb_strip_nulls(jsonb_build_object('workflows', given.meta -> 'workflows', 'overruled', given.meta -> 'overruled'))::text
            || '#' AS origin
    FROM unnest(%(ids)s::bigint[], %(metas)s::jsonb[]) AS given (id, meta)
    CROSS JOIN LATERAL (SELECT one.tenant_id, one.meta FROM jobs_active AS one WHERE one.id = given.id LIMIT 1) AS job
) AS need
WHERE (
    SELECT true
    FROM job_keys AS kept
    WHERE kept.tenant_id = need.tenant_id AND kept.job_name = need.name AND starts_with(kept.idempotency_key, need.origin)
    LIMIT 1
) IS NULL


-- children/list_children: list the unfinished children of workflows.
--
-- ids  bigint[]  the workflows; null for the children of any workflow that have not been asked to stop
--
-- This scans the table. The link to a workflow has no index, because one would slow down every job.
--
-- Returns `id` of each.
SELECT job.id
FROM jobs_active AS job
WHERE job.meta ? 'workflows'
    AND coalesce(job.meta -> 'workflows' ?| (%(ids)s::bigint[])::text[], NOT job.cancel_requested)
ORDER BY job.id


-- children/check_children: find out which of some jobs are to be cancelled with a workflow.
--
-- ids  bigint[]
--
-- Returns `id` and `workflow_id` of each.
-- Index   jobs_active_pkey, job_keys_pkey
SELECT wanted.id, child.workflow_id
FROM @few(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT @cancelled_with(job) AS workflow_id
    FROM jobs_active AS job
    WHERE job.id = wanted.id
        -- An outbox event reports something that has already happened, so it is never cancelled with its workflow.
        AND NOT starts_with(job.job_name, 'django_pgjobs.outbox.')
    LIMIT 1
) AS child
WHERE child.workflow_id IS NOT NULL


-- children/has_requests: find out whether any of some workflows has a request to cancel its children.
--
-- ids  bigint[]
--
-- Returns a row if so, whichever jobs the request applies to.
-- Index   job_keys_pkey
SELECT workflow.id
FROM unnest(%(ids)s::bigint[]) AS workflow (id)
WHERE (SELECT true FROM @requests_of(workflow.id) AS request LIMIT 1)
LIMIT 1


-- children/is_withdrawn: find out whether a workflow must start no further step, although it isn't cancelled yet.
--
-- id  bigint
--
-- That is true of a child that is to be cancelled, and of a job that was superseded along with its children.
-- In both cases there is a request to cancel children, either for one of the job's workflows or for the job itself. The
-- journal relies on that: see has_requests.
--
-- Returns `is_withdrawn`.
-- Index   jobs_active_pkey, job_keys_pkey
SELECT CASE WHEN job.meta ? 'workflows' THEN @cancelled_with(job) END IS NOT NULL
    OR EXISTS @requests_of(job.id) AND NOT @is_debounced(job) AND @is_superseded(job) AS is_withdrawn
FROM jobs_active AS job
WHERE job.id = %(id)s::bigint


-- children/schedule_sweeps: remind maintenance to look for late children after a delay, and when the given attempts end.
--
-- ids    bigint[]  running jobs
-- delay  interval
--
-- Returns nothing.
-- Locks   only the new rows.
INSERT INTO job_keys (@key_columns())
SELECT 0, @sweep_name(), gen_random_uuid(), job.id,
    statement_timestamp() + %(delay)s::interval, statement_timestamp() + interval '1 year'
FROM unnest(%(ids)s::bigint[] || 0::bigint) AS job (id)


-- children/take_sweeps: delete the reminders of schedule_sweeps that are due.
--
-- limit  int  at least 1
--
-- Returns `job_id` of each.
-- Locks   job_keys rows, SKIP LOCKED, until commit.
-- Index   job_keys_pkey, jobs_active_pkey
@prune(job_keys, @is_sweep_due(job_keys)
    AND (SELECT job.cancel_requested FROM jobs_active AS job WHERE job.id = job_keys.job_id) IS NOT TRUE)
RETURNING job_keys.job_id
