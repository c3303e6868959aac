-- Changes to the tables of version 1.

ALTER TABLE :schema.header
    ADD format_version integer NOT NULL DEFAULT 4,  -- the format of the records and index rows
    ADD migration_token text;  -- identifies the last step of an unfinished migration
UPDATE :schema.header SET (schema_version, oldest_client) = (2, 2);

-- Finds the owners that may have expired. An index on seen_at would grow with every heartbeat.
CREATE INDEX heartbeats_by_age ON :schema.heartbeats (opened_at);

-- In version 1, this was created together with the routines.
CREATE SEQUENCE IF NOT EXISTS :schema.outbox_ids;
