-- 0019_plans: cached plans behind a pooler. Written by `make plans`; see sql/plans.py.
--
-- Locks: no table.

DROP FUNCTION pgjobs_plan_claim_jobs_36c36c1c;
DROP FUNCTION pgjobs_plan_claim_jobs_of_tenant_3b702b86;
DROP FUNCTION pgjobs_plan_poll_queues_d378e2c5;
DROP FUNCTION pgjobs_plan_stage_jobs_16c6d7e2;
DROP FUNCTION pgjobs_plan_complete_jobs_bf27fd17;
DROP FUNCTION pgjobs_plan_find_maintenance_work_e0cd48de;
