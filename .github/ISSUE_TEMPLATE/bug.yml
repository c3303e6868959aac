name: Bug report
description: Something does not work as documented. For a vulnerability, follow the security policy instead.
body:
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Say so first if an effect was duplicated or lost.
    validations:
      required: true
  - type: textarea
    id: example
    attributes:
      label: Code that reproduces it
      render: python
  - type: textarea
    id: output
    attributes:
      label: Output
      description: The traceback, or the output of `journal show PATH ID`. Remove private data first.
      render: text
  - type: input
    id: versions
    attributes:
      label: Versions
      description: Of effect-journal, Python and the operating system, and of PostgreSQL if you use it.
    validations:
      required: true
