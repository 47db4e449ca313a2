-- 0014_history_lookups, backwards.

DROP FUNCTION pgjobs_read_members, pgjobs_read_finished, pgjobs_find_finished, pgjobs_periods_to_search;
DROP TABLE pgjobs_id_ranges;
