-- Why a job ended. This also covers the rows of releases up to 0.6, which have no end_reason, only an error message.
-- No other code parses a job's stored message. The texts are those that these releases wrote, so never reword them.

-- end_columns(job): the columns of jobs_completed that these fragments read.
@job.end_reason, @job.cause_id, @job.cause_gate, @job.error_class, @job.error_message, @job.fingerprint

-- was_superseded(job): whether a row of jobs_completed was cancelled because a newer job took over its key.
coalesce(@job.end_reason = @SUPERSEDED_END, @is_unneeded(@job) AND starts_with(@job.error_message, 'Superseded by '), false)

-- was_cancelled_by_erasure(job): whether an erasure cancelled a row of jobs_completed.
coalesce(@job.end_reason = @ERASED_END, right(@job.error_message, 15) = 'Data is erased.', false)

-- cause_id(job): the successor of a superseded job, or the parent job or batch of a cancelled dependent.
CASE WHEN @job.end_reason IS NULL THEN substring(@job.error_message, '[0-9]{1,19}')::bigint ELSE @job.cause_id END

-- cause_gate(job): the gate at which an expired job was blocked; null or empty if there was none.
CASE WHEN @job.end_reason IS NULL THEN rtrim(split_part(@job.error_message, ' It was held by ', 2), '.') ELSE @job.cause_gate END

-- without_advice(message): the message about an unknown job name, without the advice that those releases put on its first line.
split_part(@message, ' Check that its app', 1)
