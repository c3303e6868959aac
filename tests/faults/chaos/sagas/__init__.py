"""Orders as sagas, for which `run`, consumers, cron, cancellations and answers race each other during a release."""
