-- Reverses 0034_parent_names.

ALTER TABLE job_dependencies DROP COLUMN parent_name;
