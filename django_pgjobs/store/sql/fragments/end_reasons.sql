-- Why a job ended.

-- end_columns(job): the columns of jobs_completed that say so.
@job.end_reason, @job.cause_id, @job.cause_gate, @job.error_class, @job.error_message, @job.fingerprint

-- was_superseded(job): whether a row of jobs_completed was cancelled because a newer job took over its key.
(@job.end_reason IS NOT DISTINCT FROM @SUPERSEDED_END)

-- was_cancelled_by_erasure(job): whether an erasure cancelled a row of jobs_completed.
(@job.end_reason IS NOT DISTINCT FROM @ERASED_END)
