-- Only for older releases: a time that the planner can prune partitions by.
--
-- IMMUTABLE is untrue. It makes the planner call the function.
CREATE FUNCTION time_ago(age interval) RETURNS timestamptz LANGUAGE sql IMMUTABLE AS $$
    SELECT statement_timestamp() - age
$$;
