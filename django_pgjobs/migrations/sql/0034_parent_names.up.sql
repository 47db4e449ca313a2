-- 0034_parent_names: save the name of a parent that leaves the history, so that its result can be rebuilt.
--
-- Locks: ACCESS EXCLUSIVE on job_dependencies, for milliseconds.

ALTER TABLE job_dependencies ADD COLUMN parent_name text;
