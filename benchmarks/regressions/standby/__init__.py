"""Writers on PostgreSQL with a synchronous standby, while a consumer listens for their notices."""
