-- 0007_inspections: let an operator ask for the stack and log of a running job.
--
-- Only adds. Both columns are on the job's row, so that they follow its row-level security and are
-- deleted when it finishes, is erased or is purged.
--
-- Locks: ACCESS EXCLUSIVE on jobs_active, for milliseconds.

ALTER TABLE jobs_active
    -- Until then, the job's worker keeps `inspection` up to date.
    ADD COLUMN inspect_until timestamptz,
    -- The stack and log of one attempt, with its fencing token and the time.
    ADD COLUMN inspection jsonb;
