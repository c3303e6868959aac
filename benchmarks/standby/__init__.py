"""Writers on PostgreSQL with a synchronous standby, while a worker listens for their notices."""
