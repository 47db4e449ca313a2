-- observe/list_slot_holders: count the jobs that a queue's workers are running, by tenant and job name.
--
-- queue               text
-- unresponsive_after  interval  ignore workers that have sent no heartbeat for this long
-- limit               int       maximum number of groups
--
-- Returns one row per group, the largest first; see SlotHolder for the columns.
-- Index   jobs_active_running
SELECT job.tenant_id,
    job.job_name,
    job.queue_name,
    count(*)::integer AS jobs
FROM jobs_active AS job
WHERE @is_running(job)
    AND job.locked_by = ANY (ARRAY(
        SELECT job_workers.worker_id
        FROM job_workers
        WHERE %(queue)s::text = ANY (job_workers.queues)
            AND job_workers.heartbeat_at > clock_timestamp() - %(unresponsive_after)s::interval
    ))
GROUP BY job.tenant_id, job.job_name, job.queue_name
ORDER BY count(*) DESC, job.tenant_id, job.job_name
LIMIT %(limit)s::integer


-- observe/count_late_emails: count the emails that have been waiting for a slot, without bulk mail.
--
-- queue  text
-- after  interval  count those that have been due for this long
-- limit  int       maximum number of emails to examine
--
-- Returns the count.
-- Index   jobs_active_mail
SELECT count(*)
FROM (
    SELECT job.status, job.queue_name, job.scheduled_at
    FROM jobs_active AS job
    WHERE job.job_name = @EMAIL_JOB
        AND coalesce(job.held_by, '') = ''
    LIMIT %(limit)s::integer
) AS email
WHERE email.status = 'pending'
    AND email.queue_name = %(queue)s::text
    AND email.scheduled_at < statement_timestamp() - %(after)s::interval
