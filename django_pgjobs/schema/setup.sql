-- What a new database needs once its tables and functions exist.

-- These sequences store a value, and count as unused until it is set.
SELECT setval('jobs_epoch', 1),
    setval('jobs_epoch_low', 1),
    setval('jobs_running_epoch', 1),
    setval('jobs_running_epoch_low', 1),
    setval('jobs_floors', 1),
    setval('jobs_waiting_floor', 1);

-- Any role may call these, even on a server that withholds EXECUTE by default. Both have only their caller's privileges.
GRANT EXECUTE ON FUNCTION pgjobs_override_of, pgjobs_overridden_gates TO PUBLIC;
