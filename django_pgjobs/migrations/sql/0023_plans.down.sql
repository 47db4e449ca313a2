-- 0023_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

DROP FUNCTION pgjobs_plan_complete_jobs_9166388e;

DROP FUNCTION pgjobs_plan_claim_jobs_of_tenant_0357fcec;

DROP FUNCTION pgjobs_plan_claim_jobs_5cb80d76;

DROP FUNCTION pgjobs_insert_plain_job_97109e23;

DROP FUNCTION pgjobs_insert_job_a0d10323;
