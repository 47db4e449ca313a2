-- The errors that statements record themselves.

-- fingerprint_of(cause): the fingerprint that groups the errors with this cause.
substr(encode(sha256(convert_to(@cause, 'UTF8')), 'hex'), 1, 16)

-- for_name(stem, job): a fingerprint that many jobs share, narrowed to those with this job's name.
(@stem || substr(@fingerprint_of(@job.job_name), 1, 6))

-- expected(): the fingerprint of a job that died of an expected error, as in states.EXPECTED_FINGERPRINT.
'expected'

-- poison_pill(): the error class of a job that kept crashing its process.
'django_pgjobs.exceptions.PoisonPill'

-- death_columns(job): the columns of a row of jobs_completed, including its error and when it finished.
@kept_columns(@job), @job.fingerprint, @job.error_class, @job.error_message, @job.completed_at
