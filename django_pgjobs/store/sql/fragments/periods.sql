-- The periods in which the attempts of job names are counted.

-- period_of(time, length): the start of the period of pgjobs_job_periods that a time is in.
date_bin(@length, @time, '2020-01-01 00:00:00+00')
