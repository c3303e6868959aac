"""The changes to a job that need no application code. Workers, operators and other jobs all make them.

job_actions    delivers to, retries or cancels one job, for `Job` and for `Admin`
batches        changes many jobs, without letting one of them start
endings        ends an execution: the job completes, waits, is parked or is released
cancelling     cancels a job, its descendants, or all jobs of a retired handler
resuming       resumes a job after an operator's retry
messages       builds and checks the messages that `stored_jobs.waking` delivers
late_outcomes  applies an outcome that arrived after its attempt had been given up
"""
