"""`journal status`: a headline, a section for each problem, and a table of the consumers.

command   the options, the JSON, and what follows the problems
problems  the section of one problem: its facts, its advice, and a command for each remedy

Nothing is decided here. The problems and their remedies come from `journal._ops.reports`, as the web interface's do.
"""
