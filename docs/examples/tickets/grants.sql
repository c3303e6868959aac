-- Run this once, after the migrations and as the role that ran them, if the
-- service's role may not create tables. Here that role is named tickets.
CALL journal.grant_access('tickets', 'writer');
GRANT SELECT, INSERT, UPDATE, DELETE ON sales TO tickets;

CREATE TABLE IF NOT EXISTS journal_projections (
    name TEXT PRIMARY KEY,
    journal TEXT NOT NULL,
    version BIGINT NOT NULL,
    position BIGINT NOT NULL,
    unfinished INTEGER NOT NULL,
    reset_digest TEXT
);
GRANT SELECT, INSERT, UPDATE ON journal_projections TO tickets;

-- Only if you use sql.once:
CREATE TABLE IF NOT EXISTS journal_once (
    id TEXT PRIMARY KEY,
    created_ns BIGINT NOT NULL,
    result TEXT
);
GRANT SELECT, INSERT, UPDATE, DELETE ON journal_once TO tickets;
