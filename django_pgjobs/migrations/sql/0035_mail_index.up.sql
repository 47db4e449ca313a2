-- 0035_mail_index: find the email that waits behind a newsletter at a limit.
--
-- Locks: jobs_active, briefly, if it is small. Otherwise migrate adds CONCURRENTLY, and so should you.

CREATE INDEX jobs_active_mail ON jobs_active (job_name, coalesce(held_by, ''), tenant_id, claim_order, id)
    WHERE job_name IN ('django_pgjobs.mail.send_email', 'django_pgjobs.mail.send_bulk_email');
