-- 0008_alerts: what has been reported, so that each problem is reported once across all processes.

-- One row. Logged, so that a crash or a failover doesn't repeat the alerts.
CREATE TABLE pgjobs_alerts (
    id          smallint    NOT NULL DEFAULT 1,
    -- The process that checks for problems, and until when.
    watcher_id  text        NOT NULL,
    expires_at  timestamptz NOT NULL,
    -- See alerts/ledger.py. It has no job arguments.
    state       jsonb       NOT NULL DEFAULT '{}',

    CONSTRAINT pgjobs_alerts_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_alerts_id CHECK (id = 1)
);
