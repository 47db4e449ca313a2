-- list_expiring_leases: list the running jobs whose lease ends by a given time.
--
-- by  timestamptz
--
-- Returns `id` of each.
-- Index   jobs_active_running
SELECT jobs_active.id
FROM jobs_active
WHERE jobs_active.status = 'running'
    AND jobs_active.epoch >= (SELECT jobs_running_epoch_low.last_value FROM jobs_running_epoch_low)
    AND jobs_active.locked_at IS NOT NULL
    AND jobs_active.lease_expires <= %(by)s::timestamptz
