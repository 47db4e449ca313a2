-- move_running_epoch: begin a new epoch of running rows.
--
-- From now on claims write it into the rows they start, and count caps in the old one too, until
-- that is empty and raise_running_epoch_low is run. setval: see move_epoch.
--
-- Returns the new `epoch`.
SELECT setval('jobs_running_epoch', jobs_running_epoch.last_value + 1) AS epoch
FROM jobs_running_epoch
