-- 0040_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

DROP FUNCTION pgjobs_plan_claim_jobs_of_tenant_03098719;

DROP FUNCTION pgjobs_plan_claim_jobs_by_name_f06e764b;

DROP FUNCTION pgjobs_plan_claim_jobs_006ae689;
