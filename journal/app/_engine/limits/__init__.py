"""Whether a call or an execution may start now.

limits   the state of a concurrency or rate limit, and the line of jobs that wait for it
guesses  chooses the slots that an effect takes and frees without reading its limits
permits  takes and releases the limits of one call, and frees the slots of dead owners
pauses   pauses and resumes handlers and effects
"""
