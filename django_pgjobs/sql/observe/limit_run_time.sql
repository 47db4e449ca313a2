-- limit_run_time: set how long the statements of this transaction may run.
--
-- timeout    text     as for statement_timeout; 0 for no limit
-- may_scan   boolean  they are meant to read all rows that match
--
-- It also turns off what would use up that time: compiling a plan over all partitions, and starting parallel
-- workers. Unless `may_scan`, also bitmap scans, which read every matching entry of an index however low the
-- LIMIT, and sequential scans, which the planner chooses in the hope of meeting enough rows early.
--
-- Returns one row: `timeout`, `jit`, `workers`, `bitmaps` and `scans`, the new settings.
SELECT set_config('statement_timeout', %(timeout)s::text, true) AS timeout,
    set_config('jit', 'off', true) AS jit,
    set_config('max_parallel_workers_per_gather', '0', true) AS workers,
    set_config('enable_bitmapscan', (%(may_scan)s::boolean)::text, true) AS bitmaps,
    set_config('enable_seqscan', (%(may_scan)s::boolean)::text, true) AS scans
