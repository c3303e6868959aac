"""What the suites share: timing, tables, servers, workloads and the stores that they compare."""
