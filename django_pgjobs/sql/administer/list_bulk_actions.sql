-- list_bulk_actions: list the unfinished bulk actions.
--
-- Returns `id` of each, the oldest first.
-- Index   bulk_acts_unfinished
SELECT bulk_acts.id
FROM bulk_acts
WHERE bulk_acts.ended_at IS NULL
ORDER BY bulk_acts.id
