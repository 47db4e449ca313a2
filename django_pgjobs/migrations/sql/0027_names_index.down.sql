-- Reverses 0027_names_index.

DROP INDEX jobs_active_names;
