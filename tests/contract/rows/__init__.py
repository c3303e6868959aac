"""`run_rows` and `preview_rows`, through both APIs and on both stores."""
