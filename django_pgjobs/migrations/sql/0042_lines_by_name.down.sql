-- Reverses 0042_lines_by_name.

DROP INDEX jobs_active_line_names;
