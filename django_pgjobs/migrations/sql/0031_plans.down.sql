-- 0031_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

DROP FUNCTION pgjobs_plan_complete_jobs_38c1c6ff;

DROP FUNCTION pgjobs_plan_list_next_jobs_387c5928;
