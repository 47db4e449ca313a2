-- limit_run_time: set how long the statements of this transaction may run.
--
-- timeout    text     a statement_timeout value; 0 for no limit
-- may_scan   boolean  true if the statements are meant to read all matching rows
--
-- It also turns off JIT compilation and parallel workers, whose startup over all partitions would use up that
-- time. Unless `may_scan`, it also turns off bitmap scans, which read every matching index entry however low the
-- LIMIT is, and sequential scans, which the planner picks when it expects to find enough rows early.
--
-- Returns one row: `timeout`, `jit`, `workers`, `bitmaps` and `scans`, the new settings.
SELECT set_config('statement_timeout', %(timeout)s::text, true) AS timeout,
    set_config('jit', 'off', true) AS jit,
    set_config('max_parallel_workers_per_gather', '0', true) AS workers,
    set_config('enable_bitmapscan', (%(may_scan)s::boolean)::text, true) AS bitmaps,
    set_config('enable_seqscan', (%(may_scan)s::boolean)::text, true) AS scans
