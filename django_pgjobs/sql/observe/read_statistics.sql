-- read_statistics: sum the statistics that all processes have recorded since the tables were created.
--
-- Returns `kind`, `queue_name`, `job_name`, `bound`, `count` and `microseconds` for each nonempty bucket, sorted
-- in that order. The totals never decrease.
SELECT job_statistics.kind,
    job_statistics.queue_name,
    job_statistics.job_name,
    job_statistics.bound,
    sum(job_statistics.count)::bigint AS count,
    sum(job_statistics.microseconds)::bigint AS microseconds
FROM job_statistics
GROUP BY job_statistics.kind,
    job_statistics.queue_name,
    job_statistics.job_name,
    job_statistics.bound
ORDER BY job_statistics.kind,
    job_statistics.queue_name,
    job_statistics.job_name,
    job_statistics.bound
