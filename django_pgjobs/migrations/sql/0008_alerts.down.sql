-- 0008_alerts, backwards.

DROP TABLE pgjobs_alerts;
