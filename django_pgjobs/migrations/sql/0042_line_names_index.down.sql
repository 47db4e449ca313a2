-- Reverses 0042_line_names_index.

DROP INDEX jobs_active_line_names;
