-- record_worker: upsert a worker with its heartbeat, and read back whether it is to drain.
--
-- worker_id     text
-- hostname      text
-- pid           int
-- queues        text[]
-- concurrency   int
-- running       int      attempts it has in hand
-- slots         jsonb    of each queue, `all` and `free`
-- channel       text     on which it listens, or null
-- release       text     of its code, or empty
-- memory_bytes  bigint   resident, of its own process
-- is_draining   boolean  what the last heartbeat has read: the list is lost when the server crashes
--
-- Returns `is_draining`: an operator wants it to claim nothing more.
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
