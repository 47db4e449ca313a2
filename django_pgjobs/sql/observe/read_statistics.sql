-- read_statistics: sum the statistics that all processes have recorded since the tables were created.
--
-- Returns `kind`, `queue_name`, `job_name`, `bound`, `count` and `microseconds` for each nonempty bucket, sorted
-- in that order. The totals never decrease.
SELECT @statistic_key(job_statistics),
    sum(job_statistics.count)::bigint AS count,
    sum(job_statistics.microseconds)::bigint AS microseconds
FROM job_statistics
GROUP BY @statistic_key(job_statistics)
ORDER BY @statistic_key(job_statistics)
