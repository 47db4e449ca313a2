-- save_alerts: store the state of the alerts and renew their lease, unless another process has taken it.
--
-- watcher_id  text      the process that took the lease
-- term        interval  how long the lease lasts from now; zero gives it up
-- state       jsonb     see alerts/ledger.py
--
-- Returns one row with `id` if the state was stored.
-- Locks   the row of pgjobs_alerts, until commit.
UPDATE pgjobs_alerts
SET state = %(state)s::jsonb,
    expires_at = clock_timestamp() + %(term)s::interval
WHERE pgjobs_alerts.watcher_id = %(watcher_id)s::text
RETURNING pgjobs_alerts.id
