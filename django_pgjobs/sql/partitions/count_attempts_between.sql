-- count_attempts_between: count the recorded attempts of some jobs in a period.
--
-- ids    bigint[]
-- since  timestamptz
-- until  timestamptz
--
-- Returns one number.
-- Index   job_attempts_pkey, in the partitions of that period
SELECT count(*) AS attempts
FROM job_attempts
WHERE job_id = ANY (%(ids)s::bigint[])
    AND finished_at BETWEEN %(since)s::timestamptz AND %(until)s::timestamptz
