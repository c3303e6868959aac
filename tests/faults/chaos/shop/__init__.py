"""A whole service under mixed faults of its processes, network and database. See `campaign.py`."""
