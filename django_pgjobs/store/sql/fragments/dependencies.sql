-- The rules for jobs that wait for other jobs and for batches. Jobs and batches take their ids from one sequence.

-- is_watched(job): whether a job's worker looks for dependents when the job finishes.
-- That holds for every member of a batch. Any other job with dependents has its own id in batch_id: see watch_jobs.
(@job.batch_id IS NOT NULL)

-- is_member(job): whether a job is in a batch, and not merely watched.
(@job.batch_id <> @job.id)

-- is_hook(edge): whether a dependency on a job that can be redriven is that of its on_failure hook.
-- A hook belongs to one end of the job, which is saved in the dependency, so a redrive doesn't affect it.
(NOT @edge.is_batch AND @edge.status IS NOT NULL)

-- is_cancelled_by_parents(job): whether a row of jobs_completed was cancelled because of its parents'
-- outcomes, and not manually.
(@job.error_class IS NOT DISTINCT FROM 'django_pgjobs.exceptions.DependencyNotMet')

-- unneeded(): the fingerprint of a fallback that was cancelled because nothing failed, and of the jobs after it.
'unneeded'

-- is_unneeded(ended): whether a job was not needed, which is no failure. It is cancelled, or has completed after a replace.
-- `ended` is a row of jobs_completed, or what is saved of one in job_dependencies or pgjobs_batch_outcomes.
(@ended.fingerprint IS NOT DISTINCT FROM @unneeded())

-- fingerprint_if_cancelled(job, since): the fingerprint of a cancelled job, for is_unneeded; null for other jobs.
-- It is looked up separately, so that an index-only scan can count all other members of a batch.
CASE WHEN @job.status = 'cancelled' THEN (
    SELECT same.fingerprint
    FROM jobs_completed AS same
    WHERE same.id = @job.id AND same.completed_at = @job.completed_at AND same.completed_at >= @since
) END

-- has_failed(ended): whether a job counts as a failure for its batch and its dependents.
(@ended.status > 'completed' AND NOT @is_unneeded(@ended))

-- outcome(ended): success, failure or unneeded; null if the status is null.
CASE
    WHEN @has_failed(@ended) THEN 'failure'
    WHEN @ended.status = 'completed' THEN 'success'
    WHEN @is_unneeded(@ended) THEN 'unneeded'
END

-- is_unfinished(job_id): whether a job can still run. Unlike EXISTS, this is always planned as one index probe.
((SELECT probed.id FROM jobs_active AS probed WHERE probed.id = @job_id) IS NOT NULL)

-- is_batch(id): whether an id is that of a batch.
((SELECT probed.id FROM job_batches AS probed WHERE probed.id = @id) IS NOT NULL)

-- has_unfinished_member(batch_id): whether any job of a batch can still run.
((SELECT member.id FROM jobs_active AS member WHERE member.batch_id = @batch_id ORDER BY member.id LIMIT 1) IS NOT NULL)

-- is_awaited(parent_id): whether a job or batch has yet to finish.
(@is_unfinished(@parent_id) OR @has_unfinished_member(@parent_id))

-- has_blocked_jobs(gate): whether any job is blocked at a gate.
((SELECT held.id FROM jobs_active AS held WHERE held.held_by = @gate ORDER BY held.tenant_id LIMIT 1) IS NOT NULL)

-- needed_parents(id): an array of the jobs and batches that must succeed for a job to run; empty once it is unblocked.
ARRAY(
    SELECT need.parent_id
    FROM job_dependencies AS need
    WHERE need.job_id = @id
        AND need.wants = 'success'
        AND (SELECT @is_parent_gate(waiter.held_by) FROM jobs_active AS waiter WHERE waiter.id = @id)
)

-- batch_outcome(id): one row with the `outcome` of a finished batch, and the `job_id` that decides it, if known.
-- A batch has failed if any member has failed, even one that has left the history.
SELECT CASE
        WHEN count(*) > 0
            OR (SELECT true FROM pgjobs_batch_outcomes AS kept WHERE kept.batch_id = @id AND @has_failed(kept) LIMIT 1)
            OR (SELECT job_batches.purged > 0 FROM job_batches WHERE job_batches.id = @id)
            THEN 'failure'
        ELSE 'success'
    END AS outcome,
    min(ended.id) AS job_id
FROM pgjobs_read_members(@id, with_successes => false) AS ended
WHERE @has_failed(ended)

-- unmet_gate(edge, parent, ending): an aggregate that gives the gate of a parent that had to succeed, but whose
-- outcome is `ending`.
min(@parent_gate(@edge)) FILTER (WHERE @edge.wants = 'success' AND @parent.outcome = @ending)

-- verdicts(ids): decide whether the jobs in an array may run, now that their parents have all finished.
-- A job for which this gives no row runs whatever their outcomes are. The columns are:
--     id           the job
--     reason       why it must not run; null if it may
--     cause_id     the parent that the reason names
--     is_unneeded  not running the job is no failure
--     failed_id    a job that had to succeed and failed, if known
--     is_fallback  the job needs a failure that a redrive could still undo
WITH edges AS MATERIALIZED (
    SELECT edge.job_id, edge.parent_id, edge.is_batch, edge.wants, @outcome(edge) AS saved
    FROM job_dependencies AS edge
    WHERE edge.job_id = ANY (@ids)
        AND edge.wants <> 'end'
),
-- Each parent is read once, however many dependents it has. A job that cannot be found has failed.
named AS MATERIALIZED (SELECT DISTINCT edges.parent_id, edges.is_batch FROM edges WHERE edges.saved IS NULL),
parents AS MATERIALIZED (
    SELECT job.id AS parent_id, coalesce(min(job.outcome), 'failure') AS outcome, job.id AS job_id
    FROM (
        SELECT named.parent_id, NULL FROM named WHERE NOT named.is_batch
        UNION ALL
        SELECT ended.id, @outcome(ended) FROM @finished_jobs(ARRAY(SELECT named.parent_id FROM named WHERE NOT named.is_batch)) AS ended
    ) AS job (id, outcome)
    GROUP BY job.id
    UNION ALL
    SELECT named.parent_id, batch.outcome, batch.job_id
    FROM named
    CROSS JOIN LATERAL (
        @batch_outcome(named.parent_id)
    ) AS batch
    WHERE named.is_batch
)
SELECT edges.job_id AS id,
    'Not run, because ' || coalesce(
        @unmet_gate(edges, known, 'failure') || ' did not succeed.',
        @unmet_gate(edges, known, 'unneeded') || ' was not needed.',
        CASE WHEN bool_and(known.outcome <> 'failure') FILTER (WHERE edges.wants = 'failure') THEN 'nothing failed.' END
    ) AS reason,
    @parent_of_gate(coalesce(@unmet_gate(edges, known, 'failure'), @unmet_gate(edges, known, 'unneeded'))) AS cause_id,
    NOT bool_or(edges.wants = 'success' AND known.outcome = 'failure') AS is_unneeded,
    min(parents.job_id) FILTER (WHERE edges.wants = 'success' AND known.outcome = 'failure') AS failed_id,
    bool_or(edges.wants = 'failure' AND edges.saved IS NULL) AS is_fallback
FROM edges
LEFT JOIN parents ON parents.parent_id = edges.parent_id
CROSS JOIN LATERAL (VALUES (coalesce(edges.saved, parents.outcome))) AS known (outcome)
GROUP BY edges.job_id

-- failed_parent(job): the id of the job or batch because of which a row of jobs_completed was cancelled.
CASE WHEN @is_cancelled_by_parents(@job) THEN @job.cause_id END

-- followers_of(job): an array of the jobs that wait for the success of a job or its batch, and of its next runs.
ARRAY(
    SELECT edge.job_id
    FROM job_dependencies AS edge
    WHERE edge.parent_id = ANY (ARRAY[@job.id, @job.batch_id])
        AND edge.wants = 'success'
        AND (SELECT @is_parent_gate(waiter.held_by) FROM jobs_active AS waiter WHERE waiter.id = edge.job_id)
    UNION
    SELECT next_run.id FROM @next_runs(@job) AS next_run
)

-- is_under_way(job): whether it is too late to make a job wait for its parents again.
(@job.status = 'running' OR @job.started_at IS NOT NULL AND @has_progress(@job))

-- fallbacks(ids): the `id` of each job in an array, with the `fallback_id` of each job that its failure has unblocked.
SELECT failed.id,
    edge.job_id AS fallback_id
FROM @finished_rows(@ids) AS failed
JOIN job_dependencies AS edge ON edge.parent_id = ANY (ARRAY[failed.id, failed.batch_id])
WHERE edge.wants = 'failure'
    AND NOT @is_hook(edge)
    AND (SELECT NOT @is_parent_gate(fallback.held_by) FROM jobs_active AS fallback WHERE fallback.id = edge.job_id)
