-- move_running_epoch: start a new epoch of running rows.
--
-- Claims write it into the rows that they start. They also count the old epoch toward tenant caps until it
-- is empty and raise_running_epoch_low has run. See move_epoch for why this uses setval.
--
-- Returns the new `epoch`.
SELECT setval('jobs_running_epoch', jobs_running_epoch.last_value + 1) AS epoch
FROM jobs_running_epoch
