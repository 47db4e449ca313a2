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
