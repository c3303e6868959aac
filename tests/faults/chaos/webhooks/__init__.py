"""Four workers that store webhooks and share one cursor, which must send each request once and in order."""
