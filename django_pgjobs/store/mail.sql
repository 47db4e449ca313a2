-- claim/outrank_bulk_mail: add one to the priority of the pending emails that have the same priority as a newsletter.
--
-- id  bigint  a job of the newsletter, which gives the queue, the tenant and the priority
--
-- Returns nothing.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey, jobs_active_mail
UPDATE jobs_active
SET priority = jobs_active.priority + 1
WHERE jobs_active.id = ANY (ARRAY(
        SELECT email.id
        FROM jobs_active AS bulk
        CROSS JOIN LATERAL (
            SELECT job.id
            FROM jobs_active AS job
            WHERE job.job_name = @EMAIL_JOB
                AND coalesce(job.held_by, '') = ''
                AND job.tenant_id = bulk.tenant_id
                -- IS TRUE keeps the planner from using jobs_active_claim, where it would read the whole newsletter.
                AND (job.status = 'pending' AND job.queue_name = bulk.queue_name) IS TRUE
                AND job.priority = bulk.priority
            ORDER BY job.claim_order, job.id
            LIMIT 100
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS email
        WHERE bulk.id = %(id)s::bigint
            AND bulk.priority < 32767
    ))
    AND jobs_active.locked_at IS NULL


-- handlers/read_queued_mail: find the jobs of some emails, and whether each was withdrawn.
--
-- ids  bigint[]
--
-- An email is withdrawn if it was cancelled, or has expired without an unanswered send. An erased one is not.
-- One that has reached some recipients has a cursor, so it can't expire.
--
-- Returns `id` and `is_withdrawn` of those that exist.
-- Index   jobs_active_pkey, job_attempts_pkey
WITH email AS MATERIALIZED (
    SELECT given.id, job.created_at, false AS is_cancelled, job.has_expired
    FROM unnest(%(ids)s::bigint[]) AS given (id)
    CROSS JOIN LATERAL (
        SELECT jobs_active.created_at,
            jobs_active.status <> 'running' AND @is_too_late(jobs_active, statement_timestamp()) AS has_expired
        FROM jobs_active
        WHERE jobs_active.id = given.id
        LIMIT 1
    ) AS job
    UNION ALL
    SELECT job.id, job.created_at, ending.is_unsent AND NOT ending.has_expired, ending.is_unsent AND ending.has_expired
    FROM @finished_rows(%(ids)s::bigint[]) AS job
    CROSS JOIN LATERAL (
        SELECT job.status = 'cancelled' AND job.payload -> '$erased' IS NULL AND NOT @was_cancelled_by_erasure(job) AS is_unsent,
            job.end_reason IS NOT DISTINCT FROM @EXPIRED_END AS has_expired
    ) AS ending
)
SELECT email.id,
    CASE
        WHEN email.has_expired
        THEN (
            SELECT true
            FROM job_attempts AS attempt
            WHERE attempt.job_id = email.id
                AND attempt.finished_at >= email.created_at
                AND attempt.error_class = 'django_pgjobs.mail.delivery.Unanswered'
            LIMIT 1
        ) IS NULL
        ELSE email.is_cancelled
    END AS is_withdrawn
FROM email


-- handlers/delete_mail_content: delete the content from the arguments of an email that was delivered or skipped.
--
-- id        bigint
-- claims    int      of the attempt. If the job has been claimed again, nothing changes.
-- is_alone  boolean  the caller has no transaction open
--
-- A crash that undoes this also undoes the job's outcome, so that the next attempt repeats it.
--
-- Returns nothing.
-- Locks   the job's row, waiting, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET payload = jobs_active.payload - 'content'
WHERE jobs_active.id = %(id)s::bigint
    AND jobs_active.claims = %(claims)s::integer
    AND @commits_without_waiting_if(%(is_alone)s::boolean)
