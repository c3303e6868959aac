"""Many pending timers, their latency, and a burst against APScheduler."""
