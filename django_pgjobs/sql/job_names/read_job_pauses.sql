-- read_job_pauses: list the job names that are paused.
--
-- Returns `job_name`, `job_names` (with its former names), `paused_by`, `pause_reason`, `paused_for` and
-- `resumes_in` (null if it stays paused until it is resumed manually), sorted by name.
SELECT pause.job_name,
    pause.job_names,
    pause.paused_by,
    pause.pause_reason,
    clock_timestamp() - pause.paused_at AS paused_for,
    pause.paused_until - clock_timestamp() AS resumes_in
FROM pgjobs_job_pauses AS pause
ORDER BY pause.job_name
