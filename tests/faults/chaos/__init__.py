"""The chaos test of jobs. See `campaign.py`."""
