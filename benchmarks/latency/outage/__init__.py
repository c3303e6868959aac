"""How long new work for a healthy provider waits while thousands of sagas wait for a dead one."""
