-- Fake per-minute statistics for each queue, so that the charts show a full day.
INSERT INTO queue_minutes (minute, queue_name, completed, failed, started, pending)
SELECT date_trunc('minute', now()) - minutes.ago * interval '1 minute',
    queues.name,
    queues.usual * (0.7 + 0.6 * random()) * (0.7 + 0.3 * cos(radians(minutes.ago / 4.0))),
    queues.usual * 0.15 * random(),
    queues.usual * (0.7 + 0.6 * random()),
    0
FROM (VALUES ('default', 60), ('email', 55), ('exports', 1)) AS queues (name, usual)
CROSS JOIN generate_series(1, 1440) AS minutes (ago)
ON CONFLICT DO NOTHING;
