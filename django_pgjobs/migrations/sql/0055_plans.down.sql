-- 0055_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

DROP FUNCTION pgjobs_plan_find_maintenance_work_edddc100;
