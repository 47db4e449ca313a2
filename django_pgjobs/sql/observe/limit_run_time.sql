-- limit_run_time: set how long the statements of this transaction may run.
--
-- timeout  text  as for statement_timeout; 0 for no limit
--
-- It also turns off what would use up that time: compiling a plan over all partitions; bitmap scans, which
-- read every matching entry of an index however low the LIMIT; and sequential scans, which the planner
-- chooses in the hope of meeting enough rows early.
--
-- Returns one row: `timeout`, `jit`, `bitmaps` and `scans`, the new settings.
SELECT set_config('statement_timeout', %(timeout)s::text, true) AS timeout,
    set_config('jit', 'off', true) AS jit,
    set_config('enable_bitmapscan', 'off', true) AS bitmaps,
    set_config('enable_seqscan', 'off', true) AS scans
