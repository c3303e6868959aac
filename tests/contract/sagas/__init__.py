"""`Saga`, through both APIs and on both stores."""
