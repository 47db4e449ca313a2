-- 0042_lines_by_name: find the jobs of each name in the line at a limit.
--
-- Locks: jobs_active, briefly, if it is small. Otherwise migrate adds CONCURRENTLY, and so should you.

CREATE INDEX jobs_active_line_names ON jobs_active (coalesce(held_by, ''), tenant_id, job_name, claim_order, id)
    WHERE starts_with(held_by, 'limit ');
