-- record_worker: upsert a worker with its heartbeat, and read back whether it should drain.
--
-- worker_id     text
-- hostname      text
-- pid           int
-- queues        text[]
-- concurrency   int
-- running       int      the number of attempts in flight
-- slots         jsonb    for each queue, `all` and `free`
-- channel       text     the channel that it listens on, or null
-- release       text     the version of its code, or empty
-- memory_bytes  bigint   the resident memory of its main process
-- is_draining   boolean  the value from the last heartbeat, restored if a server crash emptied the table
--
-- Returns `is_draining`: whether an operator has asked it to stop claiming jobs.
-- Locks   the worker's row, until commit.
INSERT INTO job_workers AS worker (
    worker_id,
    hostname,
    pid,
    queues,
    concurrency,
    running,
    slots,
    channel,
    release,
    memory_bytes,
    is_draining,
    started_at,
    heartbeat_at
)
VALUES (
    %(worker_id)s::text,
    %(hostname)s::text,
    %(pid)s::integer,
    %(queues)s::text[],
    %(concurrency)s::integer,
    %(running)s::integer,
    %(slots)s::jsonb,
    %(channel)s::text,
    %(release)s::text,
    %(memory_bytes)s::bigint,
    %(is_draining)s::boolean,
    clock_timestamp(),
    clock_timestamp()
)
ON CONFLICT (worker_id) DO UPDATE
SET queues = %(queues)s::text[],
    running = %(running)s::integer,
    slots = %(slots)s::jsonb,
    channel = %(channel)s::text,
    memory_bytes = %(memory_bytes)s::bigint,
    heartbeat_at = clock_timestamp()
RETURNING worker.is_draining
