-- 0007_inspections, backwards.

ALTER TABLE jobs_active DROP COLUMN inspect_until, DROP COLUMN inspection;
