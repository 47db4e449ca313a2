-- Holders of keys that will be cancelled because of their parents. producer/keys/doomed_holders.py has the rule.

-- needed_by(id): an array of what must succeed for a job or a batch to succeed, without the members that wait for nothing.
-- The LIMIT removes no rows. It only lowers the planner's estimate, as in the fragment `few`.
@needed_parents(@id) || ARRAY(
    SELECT member.id
    FROM jobs_active AS member
    WHERE member.batch_id = @id
        AND (member.cancel_requested OR @is_parent_gate(member.held_by))
    ORDER BY member.id
    LIMIT (SELECT NULL::bigint)
)

-- cannot_succeed(id): whether a parent job cancels its dependents.
-- A job that is being cancelled counts as failed, because its dependents are cancelled even if it completes. Those of
-- a superseded job aren't: they wait for its successor. As in verdicts, a job that cannot be found has failed.
coalesce(
    (
        SELECT CASE WHEN jobs_active.cancel_requested THEN NOT @is_superseded(own) ELSE @has_forfeited(jobs_active) END
        FROM jobs_active
        CROSS JOIN LATERAL @readable_key_columns() AS own
        WHERE jobs_active.id = @id
    ),
    (
        SELECT @has_failed(saved)
        FROM job_dependencies AS saved
        WHERE saved.parent_id = @id AND saved.wants = 'success' AND saved.status IS NOT NULL
        LIMIT 1
    ),
    (SELECT @has_failed(ended) FROM @finished_jobs(ARRAY[@id]) AS ended LIMIT 1),
    true
)

-- has_failed_member(id, since): whether a member of a batch has failed. None has finished before `since`.
-- Unlike batch_outcome, this needs only the columns of the history that a producer may read.
coalesce(
    (SELECT true FROM job_batches WHERE job_batches.id = @id AND job_batches.purged > 0),
    (SELECT true FROM pgjobs_batch_outcomes AS kept WHERE kept.batch_id = @id AND @has_failed(kept) LIMIT 1),
    (
        SELECT true
        FROM jobs_completed AS member
        WHERE member.batch_id = @id AND member.completed_at >= @since AND @has_failed(member)
        LIMIT 1
    ),
    false
)

-- is_doomed(id): find_doomed for one holder, and a new job without parents.
EXISTS (
    WITH RECURSIVE needed (id) AS (
        SELECT parent.id FROM @few(@needed_parents(@id)) AS parent (id)
        UNION
        SELECT parent.id FROM needed CROSS JOIN LATERAL @few(@needed_by(needed.id)) AS parent (id)
    )
    SELECT FROM needed
    WHERE CASE WHEN @is_batch(needed.id) THEN @has_failed_member(needed.id, '-infinity') ELSE @cannot_succeed(needed.id) END
)

-- free_keys(ids): free the keys of the locked jobs in an array, whether they hold or share them.
WITH freed AS (
    UPDATE jobs_active AS job
    SET idempotency_key = NULL,
        meta = coalesce(job.meta, '{}') || jsonb_strip_nulls(jsonb_build_object('expired_key', job.idempotency_key))
    WHERE job.id = ANY (@ids)
    RETURNING job.id, job.meta ->> 'key_gate' AS gate
)
DELETE FROM job_places
USING freed
WHERE job_places.gate = freed.gate AND job_places.job_id = freed.id

-- forfeit(id): keep a locked job whose key was freed from running.
UPDATE jobs_active
SET meta = coalesce(jobs_active.meta, '{}') || jsonb_build_object('forfeited', true)
WHERE jobs_active.id = @id
