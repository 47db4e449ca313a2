-- claim/list_next_refused_jobs: find the waiting jobs whose last attempt a worker couldn't run.
--
-- fingerprint  text         the start of the fingerprints of such attempts
-- since        timestamptz  only attempts that ended after this time; the backoff of earlier ones is over
-- limited      text[]       leave out the jobs that have had free retries with these causes
-- walked       int          the maximum number of waiting jobs to scan, those due soonest
--
-- Returns a row for each such job in a queue that isn't paused, those due soonest first; see RefusedJob.
-- Index   jobs_active_waiting, job_attempts_pkey
SELECT job.id,
    job.queue_name,
    job.job_name,
    job.claims,
    job.scheduled_at,
    refusal.finished_at AS refused_at,
    refusal.fingerprint
FROM (
    SELECT id, status, queue_name, job_name, claims, scheduled_at, meta
    FROM jobs_active
    WHERE status IN ('scheduled', 'failed', 'retryable')
        AND scheduled_at > statement_timestamp()
    ORDER BY scheduled_at
    LIMIT %(walked)s::integer
) AS job
-- The limit keeps the planner from choosing a join that scans the attempts.
CROSS JOIN LATERAL (
    SELECT attempt.finished_at, attempt.fingerprint
    FROM job_attempts AS attempt
    WHERE attempt.job_id = job.id
        AND attempt.claim = job.claims
        AND attempt.finished_at > %(since)s::timestamptz
    ORDER BY attempt.finished_at DESC
    LIMIT 1
) AS refusal
WHERE job.status = 'retryable'
    AND starts_with(refusal.fingerprint, %(fingerprint)s::text)
    AND (job.meta -> 'outages' ?| %(limited)s::text[]) IS NOT TRUE
    AND NOT @is_paused(job.queue_name)
ORDER BY job.scheduled_at


-- claim/stage_refused_jobs: end the backoff of jobs that list_next_refused_jobs has found, and make them pending.
--
-- ids            bigint[]
-- scheduled_ats  timestamptz[]  as listed; a job that has been rescheduled or claimed since is left alone
--
-- Returns `queue_name` of each job updated.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH unchanged AS MATERIALIZED (
    SELECT job.id
    FROM unnest(%(ids)s::bigint[], %(scheduled_ats)s::timestamptz[]) AS listed (id, scheduled_at)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE @has_id(jobs_active, listed.id)
            AND @has_status(jobs_active, 'retryable')
            AND jobs_active.scheduled_at = listed.scheduled_at
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
)
UPDATE jobs_active
SET status = 'pending',
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
    scheduled_at = statement_timestamp()
FROM unchanged
WHERE @has_id(jobs_active, unchanged.id)
RETURNING jobs_active.queue_name
