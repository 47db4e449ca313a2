-- alerts/take_alerts: acquire or renew the lease on the alerts, and read their state; see monitoring/alerts/watcher.py.
--
-- watcher_id  text      unique for each process start
-- term        interval  how long the lease lasts without renewal
-- abandoned   timestamptz  also take the lease if it has this expiry, because its holder stopped renewing it; may be null
--
-- Returns one row: `now`, the `expires_at` of the lease, and the `state` as JSON, which is null if another
-- process holds the lease. Returns no row if another process has just created it.
-- Locks   the row of pgjobs_alerts, until commit.
WITH taken AS (
    INSERT INTO pgjobs_alerts AS alerts (
        watcher_id,
        expires_at
    )
    VALUES (
        %(watcher_id)s::text,
        clock_timestamp() + %(term)s::interval
    )
    ON CONFLICT (id) DO UPDATE
    SET watcher_id = %(watcher_id)s::text,
        expires_at = clock_timestamp() + %(term)s::interval
    WHERE alerts.watcher_id = %(watcher_id)s::text
        OR alerts.expires_at < clock_timestamp()
        OR alerts.expires_at = %(abandoned)s::timestamptz
    RETURNING alerts.expires_at,
        alerts.state
)
SELECT statement_timestamp() AS now,
    taken.expires_at,
    taken.state::text AS state
FROM taken
UNION ALL
SELECT statement_timestamp(),
    pgjobs_alerts.expires_at,
    NULL
FROM pgjobs_alerts
WHERE NOT EXISTS (SELECT FROM taken)


-- alerts/save_alerts: store the state of the alerts and renew their lease, unless another process has taken it.
--
-- watcher_id  text      the process that took the lease
-- term        interval  how long the lease lasts from now; zero gives it up
-- state       jsonb     see monitoring/alerts/ledger.py
--
-- Returns one row with `id` if the state was stored.
-- Locks   the row of pgjobs_alerts, until commit.
UPDATE pgjobs_alerts
SET state = %(state)s::jsonb,
    expires_at = clock_timestamp() + %(term)s::interval
WHERE pgjobs_alerts.watcher_id = %(watcher_id)s::text
RETURNING pgjobs_alerts.id
