"""The LMDB store. No other package imports `lmdb`."""
