-- list_expiring_leases: list the running jobs whose lease ends by a given time.
--
-- by  timestamptz
--
-- Returns `id` of each.
-- Index   jobs_active_running
SELECT jobs_active.id
FROM jobs_active
WHERE @is_running(jobs_active)
    AND jobs_active.lease_expires <= %(by)s::timestamptz
