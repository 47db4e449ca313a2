-- may_read_results: check whether this role may read what jobs return, which a producer's may not.
--
-- Returns one boolean.
-- Locks   nothing.
SELECT has_column_privilege('jobs_completed', 'result', 'SELECT') AS may_read_results
