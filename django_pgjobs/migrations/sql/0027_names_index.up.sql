-- 0027_names_index: find the pending jobs of one name behind a backlog of another.
--
-- Locks: jobs_active, briefly, if it is small. Otherwise migrate adds CONCURRENTLY, and so should you.

CREATE INDEX jobs_active_names ON jobs_active
    (epoch, queue_name, tenant_id, job_name, claim_order, id)
    WHERE (status = 'pending') IS TRUE;
