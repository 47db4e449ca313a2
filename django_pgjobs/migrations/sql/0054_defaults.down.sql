-- Reverses 0054_defaults. Expiries stay cleared, which changes nothing for a site that didn't apply them.

DROP TABLE pgjobs_maintenance;
DROP TABLE pgjobs_origin;
