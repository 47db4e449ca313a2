-- move_epoch: start a new epoch of pending rows.
--
-- New pending rows are written into it. Claims also scan the old one until it is empty or kept and
-- raise_epoch_low has run. This uses setval, because nextval logs ahead and would jump after a crash.
--
-- Returns the new `epoch`.
SELECT setval('jobs_epoch', jobs_epoch.last_value + 1) AS epoch
FROM jobs_epoch
