name: Feature request
description: A task that is hard or impossible today.
body:
  - type: textarea
    id: task
    attributes:
      label: What are you trying to do?
    validations:
      required: true
  - type: textarea
    id: workaround
    attributes:
      label: How do you do it today?
      description: With this library or another one.
