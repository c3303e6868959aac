"""A whole service, with timers, compensations and read models, under faults of its workers, network and database."""
