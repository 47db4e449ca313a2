-- raise_epoch_low: let claims skip the epochs before `epoch`, if they are empty.
--
-- epoch  bigint  the newest epoch, as returned by move_epoch
--
-- A kept epoch need not be empty: claims find its rows through its floors. A row that a claim or a restamp
-- has just locked still counts. If a transaction read the old epoch and commits after this, the next
-- restamp finds its rows. The value never decreases, because a maintenance process that was suspended may
-- pass an outdated epoch.
--
-- Returns one row with `epoch_low` when it was raised, none while rows are left.
-- Index   jobs_active_claim
SELECT setval('jobs_epoch_low', greatest(jobs_epoch_low.last_value, %(epoch)s::bigint)) AS epoch_low
FROM jobs_epoch_low
WHERE NOT EXISTS (
    SELECT FROM unnest(
        ARRAY(SELECT generate_series(jobs_epoch_low.last_value, %(epoch)s::bigint - 1))
    ) AS old (epoch)
    CROSS JOIN LATERAL (
        SELECT jobs_active.epoch
        FROM jobs_active
        WHERE jobs_active.epoch = old.epoch
            AND jobs_active.status = 'pending'
        ORDER BY jobs_active.epoch, jobs_active.queue_name
        LIMIT 1
    ) AS remaining
    WHERE NOT EXISTS (SELECT FROM kept_epochs WHERE kept_epochs.epoch = old.epoch)
)
