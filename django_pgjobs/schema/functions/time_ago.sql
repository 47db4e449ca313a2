-- A time that the planner can prune partitions by. No statement calls it, but the grants of 0.14.4 name it.
--
-- IMMUTABLE is untrue. It makes the planner call the function.
CREATE FUNCTION time_ago(age interval) RETURNS timestamptz LANGUAGE sql IMMUTABLE AS $$
    SELECT statement_timestamp() - age
$$;
