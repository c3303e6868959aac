"""How a job gets from its submission to a worker.

schedules  appends an event for each tick of a schedule
privacy    makes a handler's stream private
intake     saves an app's declarations, and records the new jobs that have an order, a priority or a debounce
lanes      a worker's cached view of the jobs that it could claim
claims     chooses the next jobs of a worker, and claims them
"""
