"""Random handlers without unrecorded choices, which must do the same as a job and as plain Python."""
