-- count_pending: count the pending jobs in the epochs that claims scan, up to `limit`.
--
-- limit  int  at least 1
--
-- The count is bounded, so its cost does not grow with the queue. Kept epochs are not counted.
--
-- Returns `pending`, at most `limit`.
-- Index   jobs_active_claim
SELECT count(*)::integer AS pending
FROM (
    SELECT jobs_active.epoch
    FROM jobs_active
    WHERE jobs_active.epoch >= (SELECT jobs_epoch_low.last_value FROM jobs_epoch_low)
        AND jobs_active.status = 'pending'
    ORDER BY jobs_active.epoch
    LIMIT %(limit)s::integer
) AS bounded
