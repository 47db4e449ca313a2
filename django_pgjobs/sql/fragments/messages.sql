-- What the waits of steps receive: messages, and the outcomes of other jobs.

-- topic_of(message): the name that a message was sent with.
coalesce(@message.topic, @message.name)

-- awaits(step, topic): whether a step receives the messages that are sent with this name.
(@step.kind = 'receive' AND coalesce(@step.topics @> to_jsonb(@topic), @step.name = @topic))

-- message_of(step): the name of the message that a receive step has taken, or has closed by timing out.
coalesce(@step.message, CASE WHEN @step.topics IS NULL THEN @step.name ELSE '' END)

-- read_messages(job_id): a query for the names of the messages that a job has received.
SELECT @message_of(reader)
FROM pgjobs_steps AS reader
WHERE reader.job_id = @job_id AND reader.kind = 'receive' AND reader.finished_at IS NOT NULL

-- saved_result(job, has_reader): the result to save for a deleted member of a batch. SQL's null means that it is lost.
CASE WHEN @job.result IS NULL THEN 'null' WHEN @has_reader THEN @job.result END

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
