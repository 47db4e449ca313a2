-- declare_hooks: store the declared hooks: the job that runs when another job becomes dead.
--
-- job_names     text[]      every declared job, ascending, so that two workers cannot deadlock
-- hook_names    text[]      null for no hook; all arrays have the same length
-- arguments     text[]      the names of the hook's parameters, comma-separated; null if it takes any
-- queues        text[]      the hook's queue
-- priorities    smallint[]  the hook's priority
-- max_attempts  int[]       the hook's maximum number of attempts
-- versions      smallint[]  the version of the hook's arguments
--
-- Unchanged rows are not written.
--
-- Returns nothing.
-- Locks   the rows of job_hooks that change, waiting, until commit.
WITH given AS MATERIALIZED (
    SELECT declared.job_name,
        declared.hook_name,
        string_to_array(declared.arguments, ',') AS arguments,
        declared.queue_name,
        declared.priority,
        declared.max_attempts,
        declared.version
    FROM unnest(
        %(job_names)s::text[],
        %(hook_names)s::text[],
        %(arguments)s::text[],
        %(queues)s::text[],
        %(priorities)s::smallint[],
        %(max_attempts)s::integer[],
        %(versions)s::smallint[]
    ) AS declared (job_name, hook_name, arguments, queue_name, priority, max_attempts, version)
),
removed AS (
    DELETE FROM job_hooks
    USING given
    WHERE job_hooks.job_name = given.job_name
        AND given.hook_name IS NULL
)
INSERT INTO job_hooks AS known (job_name, hook_name, arguments, queue_name, priority, max_attempts, version)
SELECT given.job_name,
    @hook_options(given)
FROM given
WHERE given.hook_name IS NOT NULL
ORDER BY given.job_name
ON CONFLICT (job_name) DO UPDATE
SET hook_name = excluded.hook_name,
    arguments = excluded.arguments,
    queue_name = excluded.queue_name,
    priority = excluded.priority,
    max_attempts = excluded.max_attempts,
    version = excluded.version
WHERE (@hook_options(known))
    IS DISTINCT FROM (@hook_options(excluded))
