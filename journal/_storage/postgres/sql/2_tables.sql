-- Changes to the tables of version 1.

UPDATE :schema.header SET (schema_version, oldest_client) = (2, 2);

-- Finds the owners that may have expired. An index on seen_at would grow with every heartbeat.
CREATE INDEX heartbeats_by_age ON :schema.heartbeats (opened_at);

-- In version 1, this was created together with the routines.
CREATE SEQUENCE IF NOT EXISTS :schema.outbox_ids;
