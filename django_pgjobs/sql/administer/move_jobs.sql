-- move_jobs: put waiting jobs in another queue.
--
-- ids    bigint[]  jobs that are not running, and whose rows this transaction has locked
-- queue  text
--
-- The jobs keep their status and their time, and age like the other jobs of the new queue.
--
-- Returns nothing.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET queue_name = %(queue)s::text,
    priority_worth = @priority_worth(%(queue)s::text),
    -- In a kept epoch, claims start at a floor, and the new queue has none for these jobs.
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch)
WHERE jobs_active.id = ANY (%(ids)s::bigint[])
    AND jobs_active.locked_at IS NULL
