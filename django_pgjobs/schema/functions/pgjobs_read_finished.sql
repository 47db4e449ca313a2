-- The whole rows of the finished jobs among some ids.
CREATE FUNCTION pgjobs_read_finished(ids bigint[]) RETURNS SETOF jobs_completed LANGUAGE plpgsql STABLE ROWS 10 AS $$
DECLARE
    day record;
BEGIN
    FOR day IN
        SELECT array_agg(id) AS ids, min(completed_at) AS since, max(completed_at) AS until
        FROM pgjobs_find_finished(ids)
        GROUP BY date_trunc('day', completed_at, 'UTC')
    LOOP
        RETURN QUERY EXECUTE 'SELECT * FROM jobs_completed WHERE id = ANY ($1)
            AND (completed_at BETWEEN $2 AND $3 OR completed_at = ''infinity'')' USING day.ids, day.since, day.until;
    END LOOP;
END
$$;
