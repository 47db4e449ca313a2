-- refresh_activity: let this transaction see the current pg_stat_activity, not what it first read.
--
-- Returns nothing of use.
SELECT pg_stat_clear_snapshot() AS cleared
