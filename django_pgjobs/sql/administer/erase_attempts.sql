-- erase_attempts: remove the errors and logs of jobs' attempts, which may contain any data.
--
-- ids  bigint[]  the jobs
--
-- Each error's class and fingerprint are kept, because errors are counted by them.
--
-- Returns the number of `attempts`.
-- Locks   their rows, until commit.
-- Index   job_attempts_pkey, in every partition
WITH erased AS (
    UPDATE job_attempts
    SET error_message = NULL,
        traceback = NULL,
        log = NULL
    WHERE job_attempts.job_id = ANY (ARRAY(SELECT unnest(%(ids)s::bigint[])))
    RETURNING job_attempts.job_id
)
SELECT count(*) AS attempts
FROM erased
