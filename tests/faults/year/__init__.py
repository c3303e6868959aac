"""The first year of a subscription service. Start with `test_year.py`."""
