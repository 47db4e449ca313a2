-- What the waits of steps receive: messages, and the outcomes of other jobs.

-- topic_of(message): the name that a message was sent with.
coalesce(@message.topic, @message.name)

-- awaits(step, topic): whether a step receives the messages that are sent with this name.
(@step.kind = 'receive' AND coalesce(@step.topics @> to_jsonb(@topic), @step.name = @topic))

-- is_resumed_by(step, topic): whether a message resumes a wait. A deploy may have added its name to the topics.
(@step.topics IS NOT NULL OR @awaits(@step, @topic))

-- stream_lock(job_id, topic): the key of the advisory lock that senders share, for every message of a
-- topic after its first.
-- The class is 'jmsg' in ASCII. The buckets keep a transaction with many recipients from filling the lock table.
1785557863, hashtext(@job_id || '/' || @topic) & 511

-- message_of(step): the name of the message that a receive step has taken, or has closed by timing out.
coalesce(@step.message, CASE WHEN @step.topics IS NULL THEN @step.name ELSE '' END)

-- read_messages(job_id): a query for the names of the messages that a job has received.
SELECT @message_of(reader)
FROM pgjobs_steps AS reader
WHERE reader.job_id = @job_id AND reader.kind = 'receive' AND reader.finished_at IS NOT NULL

-- is_unread(message): whether no wait has returned a message. A wait that has timed out has returned none.
(@message.payload IS NOT NULL AND NOT EXISTS (
    SELECT FROM pgjobs_steps AS reader
    WHERE reader.job_id = @message.job_id
        AND reader.kind = 'receive'
        AND reader.finished_at IS NOT NULL
        AND NOT reader.timed_out
        AND @message_of(reader) = @message.name
))

-- saved_result(job, has_reader): the result to save for a deleted member of a batch. SQL's null means that it is lost.
CASE WHEN @job.result IS NULL THEN 'null' WHEN @has_reader THEN @job.result END

-- reported_columns(job): what a handler is told about a row of jobs_completed, and whether its result `is_lost`.
@job.id, @job.job_name, @job.status, @job.result, @job.error_message, @job.payload = '{"$erased": true}' AS is_lost

-- is_spare(job): whether a row of jobs_completed was not needed because its predecessor has done the work.
((@job.end_reason = @UNNEEDED_END AND coalesce(@job.cause_id, @predecessor_of(@job)) = @predecessor_of(@job)) IS TRUE)

-- spare_successors(ids): `id`, `completed_at` and `batch_id` of the finished successors that were not needed, because a
-- job in the array has done their work.
(
    SELECT job.id, job.completed_at, job.batch_id
    FROM @finished_rows(ARRAY(
        SELECT edge.job_id FROM job_dependencies AS edge WHERE edge.parent_id = ANY (@ids) AND edge.wants = 'failure'
    )) AS job
    WHERE @is_spare(job) AND @predecessor_of(job) = ANY (@ids)
)

-- is_reported_member(job): whether a handler is told of a batch's member. An unneeded or superseded one has not failed.
(NOT @is_unneeded(@job) OR @is_spare(@job))

-- reported_outcome(job): one row with the reported_columns of a finished job, or of its predecessor if it is_spare.
(
    SELECT @reported_columns(predecessor)
    FROM @finished_rows(ARRAY[@predecessor_of(@job)]) AS predecessor
    WHERE @is_spare(@job)
    UNION ALL
    SELECT saved.parent_id, saved.parent_name, saved.status, saved.result, NULL, (saved.result = @ERASED_RESULT) IS TRUE
    FROM job_dependencies AS saved
    WHERE @is_spare(@job) AND saved.job_id = @job.id AND saved.parent_id = @predecessor_of(@job) AND saved.status IS NOT NULL
    UNION ALL
    SELECT @reported_columns(@job)
    LIMIT 1
)

-- member_outcomes(batch_id): a query for the reported_columns of a batch's finished members, also the deleted ones.
-- A handler gets only those with `is_reported`.
SELECT told.id, told.job_name, told.status, told.result, told.error_message, told.is_lost, @is_reported_member(member) AS is_reported
FROM pgjobs_read_members(@batch_id, with_successes => true) AS member
CROSS JOIN LATERAL @reported_outcome(member) AS told
UNION ALL
SELECT kept.job_id, kept.job_name, kept.status, kept.result, NULL,
    kept.status = 'completed' AND coalesce(kept.result = @ERASED_RESULT, true),
    NOT @is_unneeded(kept)
FROM pgjobs_batch_outcomes AS kept
WHERE kept.batch_id = @batch_id

-- awaited_jobs(kind, awaited): the WITH queries for what a job waits for.
-- `singles` is the awaited job, or the existing jobs that held the keys of the batch's members.
batch AS MATERIALIZED (
    SELECT job_batches.id,
        job_batches.outsiders
    FROM job_batches
    WHERE job_batches.id = @awaited
        AND @kind = 'batch'
),
singles AS MATERIALIZED (
    SELECT @awaited AS id WHERE @kind = 'job'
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
)
