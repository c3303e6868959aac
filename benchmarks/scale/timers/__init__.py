"""The suite `timers`: many pending timers, their latency, and a burst against APScheduler."""
