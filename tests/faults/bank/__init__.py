"""The bank in docs/examples, under load and with faults."""
